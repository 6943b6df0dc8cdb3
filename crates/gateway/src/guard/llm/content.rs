//! [`Content`]: how much input a request can become.
//!
//! Text has at most one token for each byte, so a member of a message or a tool counts by its bytes even if
//! it is not known here. Only three things say nothing about their size: a reference to outside content, an
//! unknown kind of content or tool, and an unknown member at the top of the request.

use super::fields::{Fields, for_each_element, loose};
use crate::problem::cut;
use std::collections::BTreeSet;

/// The kinds of content that carry their text, or an encoding that is at least as long.
const TEXT_KINDS: &str = "message text input_text output_text refusal search_result compaction \
    reasoning reasoning_text summary_text thinking redacted_thinking function_call function_call_output \
    custom_tool_call custom_tool_call_output tool_use tool_result additional_tools tool_reference \
    tool_addition tool_removal tool_search_call tool_search_output local_shell_call local_shell_call_output \
    shell_call shell_call_output apply_patch_call apply_patch_call_output";
const IMAGE_KINDS: &str = "image image_url input_image computer_screenshot";
/// The members of a part, in their loose spelling, that name or carry something other than text.
const REFERENCES: &str = "file fileid fileurl filedata documenturl audio audiourl inputaudio video videourl \
    image images imageembeds audioembeds";
/// How the kinds of tools begin that the client runs, and that the server describes to the model.
const BUILT_IN_TOOLS: &str =
    "bash_2 text_editor_2 memory_2 computer_2 computer_use_ local_shell apply_patch";

/// The most tokens that a server adds to describe a built-in tool.
const BUILT_IN_TOOL_TOKENS: u64 = 2048;
/// The most tokens of the instructions that a server adds to a request with tools.
const TOOL_TEMPLATE_TOKENS: u64 = 1024;
/// How deep parts may lie inside others, and how many members are looked at. The rest holds the context.
const DEPTH_MAX: usize = 6;
const MEMBERS_MAX: usize = 500_000;

/// True if a list of words that are separated by spaces has this one.
fn has_word(words: &str, word: &str) -> bool {
    words.split_ascii_whitespace().any(|it| it == word)
}

/// What a request has beside plain text.
#[derive(Default)]
pub(super) struct Content {
    /// The names that the route declares harmless.
    text_fields: BTreeSet<String>,
    /// The first member or kind whose size says nothing about its tokens.
    pub(super) outside: Option<String>,
    pub(super) images: u64,
    /// The bytes of images and of outside content.
    pub(super) other_bytes: u64,
    /// How many earlier answers' reasoning the server adds from its store.
    pub(super) stored_reasonings: u64,
    /// The tokens of tools beyond their bytes. They count twice, because a template may indent them.
    tool_tokens: u64,
    largest_tool: u64,
    /// How often the server writes the definition of a tool into the conversation.
    tool_references: u64,
    members: usize,
}

impl Content {
    pub(super) fn new(text_fields: &BTreeSet<String>) -> Self {
        Self {
            text_fields: text_fields.clone(),
            ..Self::default()
        }
    }

    /// The most tokens that the server adds for the tools.
    pub(super) fn tool_tokens(&self) -> u64 {
        let template = u64::from(self.tool_tokens > 0) * TOOL_TEMPLATE_TOKENS;
        self.tool_tokens + template + self.tool_references.saturating_mul(self.largest_tool)
    }

    /// Notes that a member or a kind makes the server add input. `json` is the part of the request that has it.
    pub(super) fn note_outside(&mut self, name: &str, json: &str) {
        if !self.text_fields.contains(name) {
            self.outside.get_or_insert_with(|| cut(name));
            self.other_bytes += json.len() as u64;
        }
    }

    /// Notes each member at the top of a request that is in none of the lists of `known` ones.
    pub(super) fn read_top(&mut self, body: &Fields<'_>, known: &[&str]) {
        for (member, key, json) in body.members() {
            let mut words = known.iter().flat_map(|it| it.split_ascii_whitespace());
            if !words.any(|word| loose(word).eq(member.chars())) {
                self.note_outside(key, json);
            }
        }
    }

    /// Reads the messages or parts in these members of a request, and its tools.
    pub(super) fn read(&mut self, body: &Fields<'_>, keys: &[&str]) {
        for (key, json) in keys.iter().filter_map(|key| Some((key, body.json(key)?))) {
            self.parts(key, json, 0);
        }
        for json in ["tools", "functions"]
            .iter()
            .filter_map(|key| body.json(key))
        {
            self.tools(json, 0);
        }
    }

    /// Calls `visit` with each object in the member `key`.
    fn objects(
        &mut self,
        (key, json): (&str, &str),
        depth: usize,
        visit: fn(&mut Self, &Fields<'_>, &str, usize),
    ) {
        for_each_element(json, |element| {
            if !element.starts_with(['{', '[']) {
                return;
            }
            self.members += 1;
            if depth == DEPTH_MAX || self.members > MEMBERS_MAX {
                return self.note_outside(key, "");
            }
            if element.starts_with('[') {
                return self.objects((key, element), depth + 1, visit);
            }
            match Fields::parse(element.as_bytes()) {
                Ok(object) => {
                    self.members += object.members().count();
                    visit(self, &object, element, depth + 1);
                }
                // Servers differ in what they make of a member that appears twice.
                Err(_) => self.note_outside(key, element),
            }
        });
    }

    fn parts(&mut self, key: &str, json: &str, depth: usize) {
        self.objects((key, json), depth, Self::part);
    }

    fn part(&mut self, part: &Fields<'_>, json: &str, depth: usize) {
        let kind = kind_of(part);
        let is_image = kind.as_deref().is_some_and(|it| has_word(IMAGE_KINDS, it));
        let is_text_document = || {
            let source = part.object("source").ok().and_then(|it| kind_of(&it));
            matches!(source.as_deref(), Some("text" | "content"))
        };
        match kind.as_deref() {
            None if part.members().map(|it| it.0).eq(["id"]) => {
                self.note_outside("item_reference", json);
            }
            Some("reasoning") if !has_own_reasoning(part) => {
                self.stored_reasonings += 1;
            }
            Some("tool_reference") => self.tool_references += 1,
            Some("document") if is_text_document() => {
                let source = part.object("source").unwrap_or_default();
                self.parts("source", source.json("content").unwrap_or_default(), depth);
            }
            Some(kind)
                if !is_image && !has_word(TEXT_KINDS, kind) && !self.text_fields.contains(kind) =>
            {
                return self.note_outside(kind, json);
            }
            _ => {}
        }
        let images = self.images;
        for (member, key, json) in part.members() {
            match member {
                "imageurl" | "inlinedata" if is_other_media(json) => self.note_outside(key, json),
                "imageurl" | "inlinedata" => self.image(json),
                "source" | "fileid" if is_image => self.image(json),
                "content" | "output" | "summary" | "thinking" | "parts" | "tool"
                | "functionresponse" => {
                    self.parts(key, json, depth);
                }
                "tools" => self.tools(json, depth),
                _ if has_word(REFERENCES, member) => self.note_outside(key, json),
                _ => {}
            }
        }
        self.images = self.images.max(images + u64::from(is_image));
    }

    fn image(&mut self, json: &str) {
        self.images += 1;
        self.other_bytes += json.len() as u64;
    }

    fn tools(&mut self, json: &str, depth: usize) {
        self.tool_tokens += json.len() as u64;
        self.objects(("tools", json), depth, Self::tool);
    }

    fn tool(&mut self, tool: &Fields<'_>, json: &str, depth: usize) {
        self.largest_tool = self.largest_tool.max(json.len() as u64);
        match kind_of(tool).as_deref() {
            Some("function" | "custom") => {}
            Some("namespace") => self.objects(
                ("tools", tool.json("tools").unwrap_or_default()),
                depth,
                Self::tool,
            ),
            Some("tool_search") if tool.word("execution").as_deref() == Some("client") => {}
            Some(kind)
                if BUILT_IN_TOOLS
                    .split_ascii_whitespace()
                    .any(|it| kind.starts_with(it)) =>
            {
                self.tool_tokens += BUILT_IN_TOOL_TOKENS;
            }
            Some(kind) => self.note_outside(kind, ""),
            None if tool.json("name").or(tool.json("function")).is_some() => {}
            // Gemini names the kind of a tool by its member, as in `{"googleSearch": {}}`.
            None => self.read_top(tool, &["functionDeclarations"]),
        }
    }
}

/// False if an item of reasoning only names what the server has stored.
fn has_own_reasoning(item: &Fields<'_>) -> bool {
    item.json("encrypted_content").is_some()
        || item.json("content").is_some_and(|it| it.contains('{'))
}

/// The member `type`. One that is no short string is returned as an unknown kind.
fn kind_of(object: &Fields<'_>) -> Option<String> {
    object.json("type")?;
    Some(object.word("type").unwrap_or_else(|| "type".to_owned()))
}

/// True if the value of `image_url` or `inlineData` has data of another media type, such as a PDF.
fn is_other_media(json: &str) -> bool {
    let object = json
        .starts_with('{')
        .then(|| Fields::parse(json.as_bytes()));
    let url = match &object {
        None => json,
        Some(Err(_)) => return true,
        Some(Ok(object)) => match object.json("url") {
            Some(url) => url,
            None => {
                return !object
                    .word("mimeType")
                    .is_some_and(|it| it.starts_with("image/"));
            }
        },
    };
    !["\"data:image", "\"http"]
        .iter()
        .any(|it| url.starts_with(it))
}
