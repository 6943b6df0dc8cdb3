//! An independent implementation of RFC 9421: PyPI's `http-message-signatures`, in a child process.

use crate::tools::{self, root};
use serde_json::Value;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Stdio};

/// A running `tests/tools/signatures/sign.py`.
pub(super) struct Signer {
    child: Child,
    answers: BufReader<ChildStdout>,
    /// The PEM of each algorithm's public key.
    pub(super) public_keys: Value,
}

impl Signer {
    pub(super) fn start() -> Self {
        let mut child = tools::python("signer")
            .arg(root().join("tests/tools/signatures/sign.py"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut signer = Self {
            answers: BufReader::new(child.stdout.take().unwrap()),
            child,
            public_keys: Value::Null,
        };
        signer.public_keys = signer.answer();
        signer
    }

    /// Returns the headers of a request after it was signed. `sign.py` shows the request's fields.
    pub(super) fn sign(&mut self, request: &Value) -> Value {
        let input = self.child.stdin.as_mut().unwrap();
        input.write_all(format!("{request}\n").as_bytes()).unwrap();
        self.answer()
    }

    fn answer(&mut self) -> Value {
        let mut line = String::new();
        self.answers.read_line(&mut line).unwrap();
        serde_json::from_str(&line).expect("sign.py failed; its error is above")
    }
}

impl Drop for Signer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
