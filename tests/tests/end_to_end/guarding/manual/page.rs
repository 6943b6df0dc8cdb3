//! Turns the code blocks of a page into steps, by the conventions that the parent module describes.

/// One thing that a reader does.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Save {
        name: String,
        text: String,
    },
    /// Starts `tollgate dev` with the rest of this command line.
    Dev(String),
    Script(String),
    Shown {
        command: String,
        output: String,
        is_awaited: bool,
    },
}

pub(super) fn steps(page: &str) -> Result<Vec<Step>, String> {
    let (mut steps, mut lines, mut previous) = (Vec::new(), page.lines(), "");
    while let Some(line) = lines.next() {
        let before = std::mem::replace(&mut previous, line.trim());
        let Some(label) = line.trim().strip_prefix("```") else {
            continue;
        };
        let indent = &line[..line.len() - line.trim_start().len()];
        let block = lines.by_ref().take_while(|line| line.trim() != "```");
        let mut block: Vec<_> = block
            .map(|line| line.strip_prefix(indent).unwrap_or(line))
            .collect();
        let comment = before
            .strip_prefix("<!--")
            .map(|rest| rest.trim_end_matches("-->").trim());
        let is_awaited = comment == Some("eventually") && label == "console";
        if let Some(comment) = comment.filter(|_| !is_awaited) {
            let prefix = skipped_prefix(comment)
                .ok_or(format!("the comment `{comment}` is not understood"))?;
            block.retain(|line| !line.starts_with(prefix));
        }
        match label {
            "sh" => steps.extend(script(&block)),
            "console" => steps.extend(transcript(&block, is_awaited)?),
            "toml" => steps.extend(file(&block)?),
            "" | "bash" | "zsh" | "shell" | "shell-session" => {
                return Err(format!(
                    "label the block {block:?} as `sh`, `console` or `text`"
                ));
            }
            _ => {}
        }
    }
    Ok(steps)
}

/// The beginning of the lines that a `not run` comment skips. It is empty for the whole block.
fn skipped_prefix(comment: &str) -> Option<&str> {
    let (prefix, _reason) = comment.strip_prefix("not run")?.split_once(": ")?;
    Some(prefix.trim().trim_matches('"'))
}

fn script(block: &[&str]) -> Vec<Step> {
    let mut steps = Vec::new();
    for line in block.join("\n").replace("\\\n", "").lines() {
        let starts = ["tollgate dev", "cargo xtask dev"];
        let dev = starts.iter().find_map(|start| line.strip_prefix(start));
        match (dev, steps.last_mut()) {
            (Some(rest), _) => steps.push(Step::Dev(rest.to_owned())),
            (None, Some(Step::Script(script))) => script.extend([line, "\n"]),
            (None, _) => steps.push(Step::Script(format!("{line}\n"))),
        }
    }
    steps
}

fn transcript(block: &[&str], is_awaited: bool) -> Result<Vec<Step>, String> {
    let mut steps = Vec::new();
    for line in block.join("\n").replace("\\\n", "").lines() {
        match (line.strip_prefix("$ "), steps.last_mut()) {
            (Some(command), _) => steps.push(Step::Shown {
                command: command.to_owned(),
                output: String::new(),
                is_awaited,
            }),
            (None, Some(Step::Shown { output, .. })) => output.extend([line, "\n"]),
            (None, _) => return Err(format!("`{line}` follows no command")),
        }
    }
    Ok(steps)
}

fn file(block: &[&str]) -> Result<Option<Step>, String> {
    let name = block.first().and_then(|line| line.strip_prefix("# "));
    let text = block.join("\n") + "\n";
    match name.filter(|name| name.contains(".toml") && !name.contains([' ', '/'])) {
        Some(name) => Ok(Some(Step::Save {
            name: name.to_owned(),
            text,
        })),
        None if block.contains(&"[[plan]]") && block.contains(&"[[license]]") => Err(format!(
            "begin this catalog with a name, such as `# tollgate.toml`:\n{text}"
        )),
        None => Ok(None),
    }
}

/// True if `printed` is what the page shows.
pub(super) fn matches(shown: &str, printed: &str) -> bool {
    // A line that has only `…` stands for any number of lines, including none.
    let normalize = |text: &str| -> String {
        let lines = text.trim().lines().map(str::trim);
        lines
            .flat_map(|line| [line, if line == "…" { "" } else { "\n" }])
            .collect()
    };
    let (shown, printed) = (normalize(shown), normalize(printed));
    let mut parts = shown.split('…');
    let rest = printed.strip_prefix(parts.next().unwrap());
    let Some(last) = parts.next_back() else {
        return rest == Some("");
    };
    let rest =
        rest.and_then(|rest| parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)));
    rest.is_some_and(|rest| rest.ends_with(last))
}
