//! Generates the customers, their keys and the catalog files.

use crate::Failure;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use tollgate_benches::workload::{self, Credential};
use tollgate_core::model::credential::{self, Composed};

/// The customers in one file that must stay below 1 MiB.
pub(crate) const CUSTOMERS_PER_PIECE: usize = 3500;

/// A number of requests in a calendar window.
#[derive(Clone, Copy)]
pub(crate) struct Quota {
    pub(crate) units: u32,
    /// The window's name in a catalog file.
    pub(crate) window: &'static str,
    /// The window's length for Redis, whose script has no calendar.
    pub(crate) window_s: u32,
}

impl Quota {
    pub(crate) const MILLION_A_MONTH: Self = Self {
        units: 1_000_000,
        window: "month",
        window_s: 30 * 86_400,
    };
    pub(crate) const HUNDRED_A_DAY: Self = Self {
        units: 100,
        window: "day",
        window_s: 86_400,
    };
}

/// The two limits that every customer has.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) quota: Quota,
    pub(crate) rate_per_s: u32,
}

/// One plan, and customers that each have one license and one key.
pub(crate) struct Catalog {
    pub(crate) limits: Limits,
    /// The key at index `n` belongs to the customer `Credential::customer(n)`.
    pub(crate) keys: Vec<Composed>,
}

impl Catalog {
    pub(crate) fn new(customers: u32, limits: Limits) -> Self {
        let keys = workload::composed(customers as usize);
        Self { limits, keys }
    }

    /// Writes the catalog into `dir`, and returns the files in the order in which to apply them.
    ///
    /// A customer takes up to 228 bytes, so a million of them fit into 256 MiB.
    pub(crate) fn write(&self, dir: &Path, per_file: usize) -> Result<Vec<PathBuf>, Failure> {
        let mut paths = Vec::new();
        for (piece, keys) in self.keys.chunks(per_file).enumerate() {
            let path = dir.join(format!("catalog-{piece}.toml"));
            let mut file = BufWriter::new(File::create(&path)?);
            if piece == 0 {
                self.write_plan(&mut file)?;
            }
            for (number, key) in (piece * per_file..).zip(keys) {
                write_customer(&mut file, number, key)?;
            }
            file.flush()?;
            paths.push(path);
        }
        Ok(paths)
    }

    fn write_plan(&self, file: &mut impl Write) -> std::io::Result<()> {
        let Limits { quota, rate_per_s } = self.limits;
        let Quota { units, window, .. } = quota;
        writeln!(
            file,
            r#"[[plan]]
id = "pro"
limit = [
  {{ name = "quota", meter = "requests", per = "customer", quota = {units}, window = "{window}" }},
  {{ name = "rate", meter = "requests", per = "customer", rate = "{rate_per_s}/s" }},
]"#
        )
    }
}

fn write_customer(file: &mut impl Write, number: usize, key: &Composed) -> Result<(), Failure> {
    let (customer, id) = (Credential::customer(number), key.key.as_str());
    write!(
        file,
        r#"[[customer]]
id="{customer}"
[[license]]
id="lic-{number}"
customer="{customer}"
plan="pro"
[[key]]
id="{id}"
license="lic-{number}"
secret_sha256=""#
    )?;
    for byte in credential::parse(&key.text)?.secret_sha256() {
        write!(file, "{byte:02x}")?;
    }
    Ok(writeln!(file, "\"")?)
}
