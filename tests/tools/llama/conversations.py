"""Holds a conversation with each SDK, and prints its calls and tokens.

Each has a call of a tool, its result, and an image, all with thinking. The second turn is also sent with
another key, and stopped after its first words.
"""

import base64
import json
import sys
from collections import Counter

import anthropic
import openai
import provider
from google import genai
from google.genai import types

url, address, key, stopping_key = sys.argv[1:]
provider.serve(address)
seen = Counter()
question = "How long is the Nile?"
schema = {"type": "object", "properties": {"river": {"type": "string"}}}
image = b"\x89PNG" + bytes(400_000)
encoded = base64.b64encode(image).decode()


def note(tokens):
    seen.update(calls=1, tokens=tokens)


def stop(stream):
    next(iter(stream))
    stream.close()
    seen.update(stops=1)


def chat(client):
    tools = [{"type": "function", "function": {"name": "length_of", "parameters": schema}}]
    messages = [{"role": "user", "content": question}]
    request = {"model": "small", "messages": messages, "tools": tools, "reasoning_effort": "high"}

    def turn():
        answer = client.chat.completions.create(**request)
        note(answer.usage.total_tokens)
        messages.append(answer.choices[0].message)

    turn()
    messages.append({"role": "tool", "tool_call_id": messages[-1].tool_calls[0].id, "content": "6650 km"})
    stop(client.copy(api_key=stopping_key).chat.completions.create(**request, stream=True))
    turn()
    picture = {"type": "image_url", "image_url": {"url": f"data:image/png;base64,{encoded}"}}
    messages.append({"role": "user", "content": [picture]})
    turn()
    client.models.list()
    client.models.retrieve("small")


def responses(client):
    tools = [{"type": "function", "name": "length_of", "parameters": schema, "strict": False}]
    items = [{"role": "user", "content": question}]
    request = {"model": "small", "input": items, "tools": tools, "reasoning": {"effort": "high"}}

    def turn():
        answer = client.responses.create(**request)
        note(answer.usage.total_tokens)
        items.extend(answer.output)

    turn()
    items.append({"type": "function_call_output", "call_id": items[-1].call_id, "output": "6650 km"})
    stop(client.copy(api_key=stopping_key).responses.create(**request, stream=True))
    turn()
    picture = {"type": "input_image", "detail": "auto", "image_url": f"data:image/png;base64,{encoded}"}
    items.append({"role": "user", "content": [picture]})
    turn()
    assert client.responses.input_tokens.count(**request).input_tokens == provider.INPUT


def claude(client):
    messages = [{"role": "user", "content": question}]
    request = {
        "model": "small",
        "messages": messages,
        "tools": [{"name": "length_of", "input_schema": schema, "eager_input_streaming": True}],
        "thinking": {"type": "enabled", "budget_tokens": 10_000},
    }

    def turn():
        answer = client.messages.create(**request, max_tokens=16_000)
        note(answer.usage.input_tokens + answer.usage.output_tokens)
        messages.append({"role": "assistant", "content": answer.content})

    turn()
    messages.append({"role": "user", "content": [{"type": "tool_result", "tool_use_id": "t", "content": "6650 km"}]})
    stop(client.copy(api_key=stopping_key).messages.create(**request, max_tokens=16_000, stream=True))
    turn()
    source = {"type": "base64", "media_type": "image/png", "data": encoded}
    messages.append({"role": "user", "content": [{"type": "image", "source": source}]})
    turn()
    assert client.messages.count_tokens(**request).input_tokens == provider.INPUT
    client.models.list()


def gemini(client, stopping):
    contents = [types.UserContent(question)]
    function = types.FunctionDeclaration(name="length_of", parameters_json_schema=schema)
    config = types.GenerateContentConfig(
        tools=[types.Tool(function_declarations=[function])],
        thinking_config=types.ThinkingConfig(thinking_budget=8000),
    )
    request = {"model": "small", "contents": contents, "config": config}

    def turn():
        answer = client.models.generate_content(**request)
        note(answer.usage_metadata.total_token_count)
        contents.append(answer.candidates[0].content)

    turn()
    contents.append(types.UserContent(types.Part.from_function_response(name="length_of", response={"km": 6650})))
    stop(stopping.models.generate_content_stream(**request))
    stopping.close()
    turn()
    contents.append(types.UserContent(types.Part.from_bytes(data=image, mime_type="image/png")))
    turn()
    assert client.models.count_tokens(model="small", contents=contents).total_tokens == provider.INPUT
    note(0)
    client.models.list()


chat(openai.OpenAI(base_url=f"{url}/v1", api_key=key, max_retries=0))
responses(openai.OpenAI(base_url=f"{url}/v1", api_key=key, max_retries=0))
claude(anthropic.Anthropic(base_url=url, api_key=key, max_retries=0))
gemini(*(genai.Client(api_key=it, http_options={"base_url": url}) for it in (key, stopping_key)))
print(json.dumps(seen))
