//! Reads the files that users give to commands, within bounds on their size and on memory.

pub(crate) mod json;
mod text;

pub(crate) use text::decode;

use rustix::process::{Resource, getrlimit};
use std::fs;
use std::io::{self, Read};

/// Reads all of an input.
///
/// # Errors
/// Fails with [`io::ErrorKind::FileTooLarge`] if it has more than `bytes_max` bytes.
pub(crate) fn read_at_most(input: impl Read, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        let why = format!("the file has more than {bytes_max} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(bytes)
}

/// The number of the line that has the byte at `offset`.
pub(crate) fn line_at(text: &str, offset: usize) -> usize {
    let before = text.bytes().take(offset);
    1 + before.filter(|byte| *byte == b'\n').count()
}

/// The most memory that this process can get, in bytes, as far as the system tells.
pub(crate) fn memory_bytes() -> u64 {
    let machine = fs::read_to_string("/proc/meminfo").ok().and_then(|info| {
        let kib = |name: &str| {
            let value = info.lines().find_map(|line| line.strip_prefix(name))?;
            value.split_whitespace().next()?.parse::<u64>().ok()
        };
        Some((kib("MemTotal:")? + kib("SwapTotal:")?) * 1024)
    });
    let container = fs::read_to_string("/sys/fs/cgroup/memory.max").ok();
    let container = container.and_then(|bytes| bytes.trim().parse().ok());
    let [mapped, data] = [Resource::As, Resource::Data].map(|it| getrlimit(it).current);
    let limits = [machine, container, mapped, data].into_iter().flatten();
    limits.min().unwrap_or(u64::MAX)
}

/// Counts the parts of a parsed document. A tree takes up to a hundred times the bytes of its text,
/// so a limit on the text alone does not bound the memory.
#[derive(Clone, Copy, Default)]
pub(crate) struct TreeSize {
    /// Mappings and lists, which take about 700 bytes each.
    pub(crate) containers: usize,
    /// Keys and values of any kind, which take about 100 bytes each besides their text.
    pub(crate) values: usize,
}

impl TreeSize {
    const CONTAINERS_MAX: usize = 1_000_000;
    const VALUES_MAX: usize = 5_000_000;

    /// Adds the parts of a JSON text, without parsing it, and fails like [`Self::check`].
    pub(crate) fn add_json(&mut self, text: &str) -> Result<(), String> {
        for (_, mark) in json::punctuation(text) {
            self.containers += usize::from(matches!(mark, b'{' | b'['));
            self.values += usize::from(!matches!(mark, b'}' | b']'));
            self.check()?;
        }
        Ok(())
    }

    /// Fails with words such as "more than 1000000 mappings and lists" if the tree is too large.
    pub(crate) fn check(self) -> Result<(), String> {
        if self.containers > Self::CONTAINERS_MAX {
            return Err(format!(
                "more than {} mappings and lists",
                Self::CONTAINERS_MAX
            ));
        }
        if self.values > Self::VALUES_MAX {
            return Err(format!("more than {} keys and values", Self::VALUES_MAX));
        }
        Ok(())
    }
}
