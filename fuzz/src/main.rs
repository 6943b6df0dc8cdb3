//! The fuzz targets. `FUZZ_TARGET` names the one to run, and `fuzz/run` runs all of them.

#![no_main]

use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use tokio::runtime::{Builder, Runtime};
use tollgate_core::protocol::command::Command;
use tollgate_core::protocol::message::{EdgeMessage, NodeMessage};
use tollgate_gateway::fuzzing;
use tollgate_node::cluster::backups::BackupSource;
use tollgate_wire::frame::FrameReader;
use tollgate_wire::{codec, record};

/// The first byte of an input chooses between the ways to read the rest.
type Target = fn(u8, &[u8]);

static TARGET: LazyLock<Target> = LazyLock::new(|| match std::env::var("FUZZ_TARGET").as_deref() {
    Ok("request-target") => fuzzing::request_target,
    Ok("llm-request") => fuzzing::llm_request,
    Ok("llm-response") => fuzzing::llm_response,
    Ok("frames") => frames,
    Ok("journal") => journal,
    Ok("backup") => backup,
    other => panic!("FUZZ_TARGET must name a target, but is {other:?}"),
});

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    if let Some((choice, rest)) = input.split_first() {
        TARGET(*choice, rest);
    }
});

/// Reads a stream of frames, or one payload, as each kind of message.
fn frames(choice: u8, input: &[u8]) {
    static RUNTIME: LazyLock<Runtime> =
        LazyLock::new(|| Builder::new_current_thread().build().unwrap());
    let read = |payload: &[u8]| {
        survives_encoding::<EdgeMessage>(payload);
        survives_encoding::<NodeMessage>(payload);
        survives_encoding::<Command>(payload);
    };
    if choice % 2 == 0 {
        return read(input);
    }
    RUNTIME.block_on(async {
        let mut reader = FrameReader::accepting(input);
        while let Ok(Some(payload)) = reader.next().await {
            read(payload);
        }
    });
}

/// A node passes on what it has decoded, so the next one must be able to decode that too.
fn survives_encoding<T: serde::Serialize + serde::de::DeserializeOwned>(payload: &[u8]) {
    const BUDGET: usize = codec::budget(1 << 20);
    if let Ok(message) = codec::decode::<T, BUDGET>(payload) {
        codec::decode::<T, BUDGET>(&codec::encode(&message).unwrap()).unwrap();
    }
}

/// Reads a journal as it is, or with correct checksums, which the fuzzer could not guess.
fn journal(choice: u8, input: &[u8]) {
    let (mut file, mut rest) = (Vec::new(), input);
    while choice % 2 == 0
        && let Some((head, body)) = rest.split_at_checked(record::APPEND_OVERHEAD)
    {
        let payload;
        (payload, rest) = body.split_at(
            body.len()
                .min(u16::from_le_bytes([head[1], head[2]]).into()),
        );
        record::append(payload, &mut file).unwrap();
    }
    file.extend(rest);
    drop(tollgate_edge::internals::read_set_aside(
        Path::new("journal"),
        &file,
    ));
}

/// Verifies a backup whose checksum is correct, and loads its ledger.
fn backup(_: u8, input: &[u8]) {
    static FILE: LazyLock<PathBuf> =
        LazyLock::new(|| format!("fuzzed-{}.backup", std::process::id()).into());
    let content = &input[..input.len().saturating_sub(32)];
    let checksum = ring::digest::digest(&ring::digest::SHA256, content);
    std::fs::write(&*FILE, [content, checksum.as_ref()].concat()).unwrap();
    let verified = BackupSource::find(&FILE, None)
        .and_then(|it| tollgate_node::server::backup::verify(&it, &|_| ()));
    drop(verified.and_then(|it| it.load(&|_| ())));
}
