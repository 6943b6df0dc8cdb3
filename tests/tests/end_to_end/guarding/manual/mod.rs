//! Runs the commands of the README, `getting-started.md` and every guide, as a reader would paste them.
//!
//! Each page runs from top to bottom in an empty directory, and shell variables last until its end. Set
//! `TOLLGATE_PAGE` to a part of a path, such as `keys`, to run only the pages that match.
//!
//! | the page has | the test does this |
//! |---|---|
//! | an `sh` block | Every command must exit with 0, curl must get no error status, and no check may be refused. |
//! | a `console` block | Each command after `$ ` must exit with 0 and print what is shown. `…` stands for any text, and spaces at the ends of a line do not count. |
//! | a `toml` block that begins with `# NAME.toml` | It is saved as that file. A whole catalog must have such a name. |
//! | a line that begins with `tollgate dev` | It stops the previous one, and keeps running as if in another terminal. |
//! | a path below `crates/` or `cluster/` | That file is copied from the checkout. |
//!
//! The ports 8080, 8081 and 8082 are mapped to free ones. Port 3000 is mapped to a server that answers 200,
//! and serves as the reader's API or receiver. A command that names any other URL fails the test before it runs.
//!
//! A comment on the line before a block changes how it runs:
//!
//! | comment | effect |
//! |---|---|
//! | `<!-- eventually -->` | The `console` block waits for its output, such as usage that is still on its way. Its commands must only read. |
//! | `<!-- not run: REASON -->` | The block is skipped. |
//! | `<!-- not run "PREFIX": REASON -->` | Only the lines that begin with the prefix are skipped. |

mod page;
mod reader;

use crate::tools;
use page::Step;
use reader::Reader;
use std::sync::Mutex;
use std::{env, fs, thread};

/// The most blocks that all pages together may exempt from the test.
const NOT_RUN_MAX: usize = 8;

/// How many pages run at the same time.
const READERS: usize = 3;

/// The path and the text of every page.
fn pages() -> Vec<(String, String)> {
    let guides = fs::read_dir(tools::root().join("docs/guides")).unwrap();
    let guides = guides.map(|file| format!("docs/guides/{}", file.unwrap().file_name().display()));
    let paths = guides.chain(["README.md", "docs/getting-started.md"].map(str::to_owned));
    let read = |path: String| {
        let text = fs::read_to_string(tools::root().join(&path));
        let text = text.unwrap_or_else(|error| panic!("{path}: {error}"));
        (path, text)
    };
    paths.map(read).collect()
}

/// Follows a page until a step fails.
fn follow(text: &str) -> Result<(), String> {
    let mut reader = Reader::new();
    let steps = page::steps(&reader.with_own_ports(text))?;
    steps.iter().try_for_each(|step| reader.take(step))
}

#[test]
fn the_commands_of_every_page_work_from_top_to_bottom() {
    if tools::is_missing("guides") {
        return;
    }
    let (mut pages, wanted) = (pages(), env::var("TOLLGATE_PAGE").unwrap_or_default());
    pages.retain(|(path, _)| path.contains(&wanted));
    assert!(!pages.is_empty(), "no page matches {wanted}");
    let (pages, failures) = (Mutex::new(pages), Mutex::new(Vec::new()));
    let next = || pages.lock().unwrap().pop();
    thread::scope(|scope| {
        for _ in 0..READERS {
            scope.spawn(|| {
                while let Some((path, text)) = next() {
                    if let Err(failure) = follow(&text) {
                        failures.lock().unwrap().push(format!("{path}: {failure}"));
                    }
                }
            });
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[test]
fn few_blocks_are_exempt() {
    let count = |(_, text): &(String, String)| text.matches("<!-- not run").count();
    let exempt: usize = pages().iter().map(count).sum();
    assert!(exempt <= NOT_RUN_MAX, "{exempt} blocks are not run");
}

#[test]
fn a_wrong_page_fails() {
    if tools::is_missing("guides") {
        return;
    }
    for (text, words) in [
        ("```sh\nfalse | cat\ntrue\n```", "exit status: 1"),
        ("```sh\necho $KEY\n```", "unbound variable"),
        ("```sh\ncurl -X 'A B' localhost:3000\n```", "400"),
        ("```sh\necho '{\"allowed\":false}'\n```", "refused"),
        ("```sh\necho https://example.com\n```", "another host"),
        ("```sh\ntollgate dev --catalog none.toml\n```", "none.toml"),
        ("```console\n$ echo 1 100\n1…10\n```", "the page shows"),
        ("```console\n$ seq 3\n1\n2\n```", "the page shows"),
        ("```bash\ntrue\n```", "label"),
        ("```toml\n[[plan]]\n[[license]]\n```", "name"),
        ("<!-- not run: -->\n```sh\ntrue\n```", "comment"),
    ] {
        let failure = follow(text).expect_err(text);
        assert!(failure.contains(words), "{text}: {failure}");
    }
    let steps = page::steps("<!-- not run \"cargo\": slow -->\n```sh\ncargo test\ntrue\n```");
    assert_eq!(steps.unwrap(), [Step::Script("true\n".to_owned())]);
}
