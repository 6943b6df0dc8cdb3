"""Imitates the three providers. It refuses a request that the provider's own SDK types do not describe."""

import json
import threading
from collections.abc import Iterable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from anthropic.types import message_count_tokens_params, message_create_params
from google.genai import types as gemini
from openai.types.chat import completion_create_params
from openai.types.responses import input_token_count_params, response_create_params
from pydantic import ConfigDict, TypeAdapter

INPUT, OUTPUT = 700, 60
SIGNATURE = "c2lnbmF0dXJl"
ARGUMENTS = {"river": "Nile"}


def exhaust(value):
    """Pydantic validates an iterable only while it is read."""
    if isinstance(value, dict):
        value = value.values()
    if isinstance(value, Iterable) and not isinstance(value, (str, bytes)):
        for element in value:
            exhaust(element)


def validate(kind, body):
    adapter = TypeAdapter(list[kind], config=ConfigDict(extra="forbid", arbitrary_types_allowed=True))
    exhaust(adapter.validate_python([body]))


def validate_call(module, name, body):
    validate(getattr(module, name + ("Streaming" if body.get("stream") else "NonStreaming")), body)


def chat(body):
    validate_call(completion_create_params, "CompletionCreateParams", body)
    head = {"id": "c", "created": 1, "model": "small"}
    if body.get("stream"):
        return head | {"object": "chat.completion.chunk", "choices": [{"index": 0, "delta": {"content": "It is"}}]}
    message = {"role": "assistant", "content": "It is long."}
    if len(body["messages"]) == 1:
        function = {"name": "length_of", "arguments": json.dumps(ARGUMENTS)}
        message["tool_calls"] = [{"id": "t", "type": "function", "function": function}]
    return head | {
        "object": "chat.completion",
        "choices": [{"index": 0, "finish_reason": "stop", "message": message}],
        "usage": {"prompt_tokens": INPUT, "completion_tokens": OUTPUT, "total_tokens": INPUT + OUTPUT},
    }


def responses(body):
    validate_call(response_create_params, "ResponseCreateParams", body)
    assert body["max_output_tokens"] >= 16
    if body.get("stream"):
        return {"type": "response.output_text.delta", "delta": "It is"}
    text = {"type": "output_text", "text": "It is long.", "annotations": []}
    item = {"type": "message", "id": "msg_a", "role": "assistant", "status": "completed", "content": [text]}
    if len(body["input"]) == 1:
        item = {"type": "function_call", "id": "fc_a", "call_id": "t", "name": "length_of"}
        item["arguments"] = json.dumps(ARGUMENTS)
    return {
        "id": "resp_a",
        "object": "response",
        "status": "completed",
        "output": [{"type": "reasoning", "id": "rs_a", "summary": []}, item],
        "usage": {"input_tokens": INPUT, "output_tokens": OUTPUT, "total_tokens": INPUT + OUTPUT},
    }


def messages(body):
    validate_call(message_create_params, "MessageCreateParams", body)
    assert 1024 <= body["thinking"]["budget_tokens"] <= body["max_tokens"] - 256
    if body.get("stream"):
        return {"type": "content_block_delta", "index": 0, "delta": {"type": "text_delta", "text": "It is"}}
    block = {"type": "text", "text": "It is long."}
    if len(body["messages"]) == 1:
        block = {"type": "tool_use", "id": "t", "name": "length_of", "input": ARGUMENTS}
    return {
        "id": "msg_a",
        "type": "message",
        "role": "assistant",
        "model": "small",
        "content": [{"type": "thinking", "thinking": "Let me see.", "signature": SIGNATURE}, block],
        "usage": {"input_tokens": INPUT, "output_tokens": OUTPUT},
    }


def generate(body):
    assert set(body) == {"contents", "tools", "generationConfig"}
    for kind, values in (gemini.Content, body["contents"]), (gemini.Tool, body["tools"]):
        for value in values:
            kind.model_validate_json(json.dumps(value))
    config = gemini.GenerationConfig.model_validate(body["generationConfig"])
    assert 512 <= config.thinking_config.thinking_budget < config.max_output_tokens
    part = {"text": "It is long."}
    if len(body["contents"]) == 1:
        part = {"functionCall": {"name": "length_of", "args": ARGUMENTS}}
    return {
        "candidates": [{"content": {"role": "model", "parts": [part | {"thoughtSignature": SIGNATURE}]}}],
        "usageMetadata": {"promptTokenCount": INPUT, "thoughtsTokenCount": OUTPUT, "totalTokenCount": INPUT + OUTPUT},
    }


def count(kind):
    def answer(body):
        validate(kind, body)
        return {"input_tokens": INPUT}

    return answer


ENDPOINTS = {
    "/v1/chat/completions": chat,
    "/v1/responses": responses,
    "/v1/responses/input_tokens": count(input_token_count_params.InputTokenCountParams),
    "/v1/messages": messages,
    "/v1/messages/count_tokens": count(message_count_tokens_params.MessageCountTokensParams),
    "/v1/models/small:generateContent": generate,
    "/v1/models/small:streamGenerateContent?alt=sse": generate,
    "/v1/models/small:countTokens": lambda body: {"totalTokens": INPUT},
}


class Provider(BaseHTTPRequestHandler):
    def send(self, status, kind, text):
        self.send_response(status)
        self.send_header("content-type", kind)
        self.end_headers()
        self.wfile.write(text.encode())

    def do_GET(self):
        self.send(200, "application/json", json.dumps({"id": "small", "data": [], "models": [], "has_more": False}))

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        try:
            answer = ENDPOINTS[self.path](body)
        except (ValueError, AssertionError) as error:
            return self.send(400, "application/json", json.dumps({"error": {"message": repr(error)[:3000]}}))
        if not body.get("stream") and "alt=sse" not in self.path:
            return self.send(200, "application/json", json.dumps(answer))
        # A stream has one event, and then waits until the proxy hangs up.
        answer.pop("usageMetadata", None)
        name = f"event: {answer['type']}\n" if "type" in answer else ""
        self.send(200, "text/event-stream", f"{name}data: {json.dumps(answer)}\n\n")
        self.rfile.read()

    def log_message(self, *_):
        pass


def serve(address):
    host, port = address.rsplit(":", 1)
    threading.Thread(target=ThreadingHTTPServer((host, int(port)), Provider).serve_forever, daemon=True).start()
