//! The command line of every check, as data. `run.rs` runs a step and judges it.

/// One check: a command with a name.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Step {
    /// The name that `cargo xtask` takes.
    pub(crate) name: &'static str,
    /// What its success shows, in one line.
    pub(crate) shows: &'static str,
    /// The arguments of a cargo command that builds what the step runs, if it needs one.
    pub(crate) before: &'static [&'static str],
    /// The program. `cargo` is the cargo that runs xtask, and [`DEBUG`] starts the name of a debug build.
    pub(crate) program: &'static str,
    /// Its arguments. The caller's own are inserted before a `--`.
    pub(crate) args: &'static [&'static str],
    /// Variables added to its environment.
    pub(crate) env: &'static [(&'static str, &'static str)],
    /// What counts as success.
    pub(crate) success: Success,
}

/// What a step must do to pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Success {
    /// Its command exits with 0.
    ExitCode,
    /// It also ran at least one test, so that a filter which matches nothing fails.
    RanTests,
}

/// In an argument or a variable, stands for a number derived from the committed files. Each version of
/// the code so gets new seeds, and the same ones every time.
pub(crate) const CONTENT: &str = "{content}";

/// At the start of a program's name or of an argument, stands for the directory of debug builds.
pub(crate) const DEBUG: &str = "{debug}/";

/// Builds what `cargo test --workspace` builds. `cargo run` would choose other features and so compile
/// the product a second time.
const TEST_BUILD: &[&str] = &["test", "--workspace", "--no-run", "--quiet"];

/// Builds the chaos runner and the programs that it uses in place of older releases.
const CHAOS_BUILD: &[&str] = &[
    "build",
    "--release",
    "-p",
    "tollgate-jepsen",
    "--features",
    "older-versions",
    "--bins",
];

/// The cargo arguments that run the chaos runner with these arguments.
macro_rules! chaos {
    ($($arg:expr),*) => {
        &["run", "--release", "-p", "tollgate-jepsen", "--bin", "chaos", "--", $($arg),*]
    };
}

/// The cargo arguments for the optimized simulator with the core's assertions. Planted faults are
/// compiled in but off, so that all simulator steps share one build.
macro_rules! simulator {
    ($verb:expr, $($arg:expr),*) => {
        &[
            $verb, "--profile", "proof", "-p", "tollgate-jepsen", "--no-default-features",
            "--features", "planted", $($arg),*
        ]
    };
}

const CARGO: Step = Step {
    name: "",
    shows: "",
    before: &[],
    program: "cargo",
    args: &[],
    env: &[],
    success: Success::ExitCode,
};

const TESTS: Step = Step {
    success: Success::RanTests,
    ..CARGO
};

/// The product's binary in the test build.
const TESTED_BINARY: &str = "{debug}/tollgate-under-test";

/// `cargo xtask ci`: the checks for every change, cheapest first.
pub(crate) const CI: &[Step] = &[
    Step {
        name: "lock",
        shows: "Cargo.lock matches the manifests, and every dependency can be downloaded",
        args: &["fetch", "--locked"],
        ..CARGO
    },
    Step {
        name: "fmt",
        shows: "the code is formatted",
        args: &["fmt", "--all", "--check"],
        ..CARGO
    },
    Step {
        name: "scripts",
        shows: "the shell and Lua scripts pass their linters",
        program: "sh",
        args: &[
            "-c",
            "shellcheck .ci/* cluster/debian/build cluster/debian/p* && luacheck --no-color cluster benches",
        ],
        ..CARGO
    },
    Step {
        name: "workflows",
        shows: "the workflows for CI and for a release pass actionlint",
        program: "target/tools/linters/bin/actionlint",
        args: &[".github/workflows/ci.yml", ".github/workflows/release.yml"],
        ..CARGO
    },
    Step {
        name: "eslint",
        shows: "the JavaScript of the tests passes eslint",
        program: "target/tools/oauth/node_modules/.bin/eslint",
        args: &[
            "--config",
            "tests/tools/oauth/eslint.config.cjs",
            "tests/tools/oauth",
            "tests/tools/express",
            "tests/tools/dist",
        ],
        env: &[("NODE_PATH", "target/tools/oauth/node_modules")],
        ..CARGO
    },
    Step {
        name: "console",
        shows: "the console's JavaScript passes eslint, tsc --checkJs --strict and its unit tests",
        program: ".ci/check-console",
        ..CARGO
    },
    Step {
        name: "python",
        shows: "the Python scripts and the Python client pass their linter",
        program: "sh",
        args: &[
            "-c",
            "target/tools/signer/python/bin/ruff check --no-cache --line-length 120 benches/llm benches/visitors tests/tools tests/deploy clients/python",
        ],
        ..CARGO
    },
    Step {
        name: "mypy",
        shows: "the Python client, the request signer and the deployment tests pass `mypy --strict`",
        program: "sh",
        args: &[
            "-c",
            "python3 -m mypy --strict --cache-dir target/mypy \
             clients/python/tollgate_client tests/tools/signatures tests/tools/dist tests/deploy benches/llm benches/visitors",
        ],
        env: &[(
            "PYTHONPATH",
            "target/tools/python-client/python:target/tools/signer/python",
        )],
        ..CARGO
    },
    Step {
        name: "typescript",
        shows: "the TypeScript client compiles with strict types, and it and its tests pass eslint",
        program: "sh",
        args: &[
            "-c",
            ".ci/build-typescript-client target/typescript-client && cd target/typescript-client \
             && node_modules/.bin/eslint --max-warnings 0 src test",
        ],
        ..CARGO
    },
    Step {
        name: "clippy",
        shows: "clippy has no warning, in tests and benchmarks either",
        args: &[
            "clippy",
            "--workspace",
            "--all-targets",
            "--",
            "-D",
            "warnings",
        ],
        ..CARGO
    },
    Step {
        name: "features",
        shows: "the gateway compiles without a warning with no feature, and with each one alone",
        // `--examples` brings in the dev-dependencies, which make all rounds share their dependencies.
        program: "sh",
        args: &[
            "-c",
            "for feature in '' envoy oauth proxy tonic; do \
             cargo clippy -p tollgate-gateway --lib --examples --no-default-features \
             --features \"$feature\" -- -D warnings || exit; done",
        ],
        ..CARGO
    },
    Step {
        name: "docs",
        shows: "the API documentation builds, and its links resolve",
        args: &[
            "doc",
            "--workspace",
            "--no-deps",
            "--document-private-items",
        ],
        // The documentation is for contributors, so it shows the internal crates and may link to
        // private items.
        env: &[(
            "RUSTDOCFLAGS",
            "--cfg internal_docs -D warnings -A rustdoc::private-intra-doc-links",
        )],
        ..CARGO
    },
    Step {
        name: "test-build",
        shows: "the tests compile",
        args: TEST_BUILD,
        ..CARGO
    },
    Step {
        name: "test",
        shows: "all tests pass at their small sizes; this is the README's test command",
        program: ".ci/test",
        ..TESTS
    },
    Step {
        name: "deployment",
        shows: "the systemd units, the Debian package, the Compose file and the Helm chart pass their static checks",
        before: TEST_BUILD,
        program: ".ci/check-deployment",
        args: &[TESTED_BINARY],
        ..CARGO
    },
    Step {
        name: "debug-dist",
        shows: "the files of a release can be built from the debug binary, and guard requests outside the checkout",
        before: TEST_BUILD,
        program: ".ci/check-dist",
        args: &["--binary", TESTED_BINARY],
        ..CARGO
    },
    Step {
        name: "loom",
        shows: "the atomics are right in every interleaving, and loom catches each broken variant",
        args: &[
            "test",
            "-p",
            "tollgate-counters",
            "--release",
            "--test",
            "loom_*",
        ],
        // The flag changes every crate. A separate directory spares the other steps a rebuild.
        env: &[
            ("RUSTFLAGS", "--cfg loom"),
            ("CARGO_TARGET_DIR", "target/loom"),
        ],
        ..TESTS
    },
    Step {
        name: "seeds",
        shows: "300 fixed seeds of simulated clusters under faults break no promise",
        before: TEST_BUILD,
        program: "{debug}/sim",
        args: &["run", "--seeds", "300"],
        ..CARGO
    },
    Step {
        name: "bills",
        shows: "the statements of 60 random histories equal those of an independent model",
        before: TEST_BUILD,
        program: "{debug}/sim",
        args: &["bills", "--seeds", "60"],
        ..CARGO
    },
    Step {
        name: "demo",
        shows: "the demo ends with every promise held, however long a change takes to reach the edges",
        // That time means nothing in a debug build under full load. The step `release-demo` judges it.
        before: TEST_BUILD,
        program: TESTED_BINARY,
        args: &["demo", "--untimed"],
        ..CARGO
    },
];

/// `cargo xtask full`: the long campaigns, to run after `ci` before a release or a change of the engine.
pub(crate) const FULL: &[Step] = &[
    Step {
        name: "deny",
        shows: "licenses, banned crates and sources are as deny.toml allows (needs `cargo xtask setup deny`)",
        before: &["fetch", "--locked"],
        program: "target/tools/deny/bin/cargo-deny",
        // The advisories are left out, because their database has to be downloaded.
        args: &[
            "--offline",
            "check",
            "--hide-inclusion-graph",
            "bans",
            "licenses",
            "sources",
        ],
        ..CARGO
    },
    Step {
        name: "oldest-rust",
        shows: "the product and its tests build with the oldest supported Rust (needs `cargo xtask setup oldest-rust`)",
        program: ".ci/with-oldest-rust",
        args: &["cargo", "build", "--locked", "--workspace", "--all-targets"],
        ..CARGO
    },
    Step {
        name: "crash",
        shows: "nothing that was acknowledged is lost at 200 crash points",
        args: &["test", "--workspace", "--test", "processes", "crash::"],
        env: &[("CRASH_POINTS", "200")],
        ..TESTS
    },
    Step {
        name: "full-disk",
        shows: "a node whose real disk fills up stops with a clear error and loses nothing",
        before: TEST_BUILD,
        program: ".ci/with-small-disk",
        args: &[
            "cargo",
            "test",
            "--workspace",
            "--test",
            "suite",
            "--",
            "--ignored",
            "storage::",
        ],
        ..TESTS
    },
    Step {
        name: "deploy",
        shows: "the package, the units, the image and the Compose file run, and the chart installs (needs root)",
        before: TEST_BUILD,
        program: ".ci/run-deployments",
        args: &[TESTED_BINARY],
        ..CARGO
    },
    Step {
        name: "backups",
        shows: "the loss of all nodes pages and is restored from S3, a full target is survived, and a large archive reaches a new node",
        before: TEST_BUILD,
        program: ".ci/with-small-disk",
        args: &[
            "cargo",
            "test",
            "--workspace",
            "--test",
            "end_to_end",
            "--",
            "--ignored",
            "--test-threads=1",
            "business::backup::disaster::",
            "business::backup::members::",
            "business::backup::scheduled::",
        ],
        env: &[("TOLLGATE_REQUIRE_TOOLS", "1")],
        ..TESTS
    },
    Step {
        name: "llm-sdks",
        shows: "the statement equals the usage that real SDKs saw from llama.cpp, and their conversations stay valid (needs `cargo xtask setup llama`)",
        args: &[
            "test",
            "--workspace",
            "--test",
            "end_to_end",
            "--",
            "--ignored",
            "guarding::licensing::llm_sdks::",
        ],
        ..TESTS
    },
    Step {
        name: "guesses",
        shows: "a million wrong keys cost the cluster only a bounded number of lookups",
        args: &[
            "test",
            "--workspace",
            "--test",
            "suite",
            "--",
            "--ignored",
            "edge::guessing::",
        ],
        ..TESTS
    },
    Step {
        name: "rate-messages",
        shows: "many kinds of traffic get their rates, and many rates take a bounded number of messages",
        args: simulator![
            "test",
            "--test",
            "suite",
            "--",
            "--ignored",
            "rates::traffic::"
        ],
        ..TESTS
    },
    Step {
        name: "rate-scenarios",
        shows: "the scenarios of rates and permits hold with all their seeds",
        args: simulator![
            "test", "--test", "suite", "--", "rates::", "--skip", "planted", "--skip", "figures"
        ],
        env: &[("SHARE_SEED_COUNT", "1000")],
        ..TESTS
    },
    Step {
        name: "fair-shares",
        shows: "in 600 seeds, an edge has most of a new fair share after a second in the median",
        args: simulator![
            "test",
            "--test",
            "suite",
            "rates::figures::shares_follow_demand"
        ],
        env: &[("SHARE_SEED_COUNT", "600")],
        ..TESTS
    },
    Step {
        name: "large-quota",
        shows: "a quota of a million is nearly used up by 50 busy edges before the first refusal",
        args: simulator!["run", "--bin", "sim", "--", "figures", "large-quota"],
        ..CARGO
    },
    Step {
        name: "fresh-rates",
        shows: "1,000 new orders of moves, stalls and limits bring no second burst",
        args: simulator!["test", "--test", "suite", "no_order_of_moves"],
        env: &[("FIRST_SEED", CONTENT), ("SHARE_SEED_COUNT", "1000")],
        ..TESTS
    },
    Step {
        name: "fresh-models",
        shows: "5 new seeds for real Raft break no promise",
        args: &[
            "test",
            "--workspace",
            "--test",
            "processes",
            "--",
            "no_seed_breaks_a_promise",
        ],
        env: &[("FIRST_SEED", CONTENT)],
        ..TESTS
    },
    Step {
        name: "sim",
        shows: "1,000 fixed seeds of simulated clusters break no promise and no assertion",
        args: simulator!["run", "--bin", "sim", "--", "run", "--seeds", "1000"],
        ..CARGO
    },
    Step {
        name: "fresh",
        shows: "nor do 3,000 seeds that are new with this version of the code",
        args: simulator![
            "run", "--bin", "sim", "--", "run", "--seeds", "3000", "--from", CONTENT
        ],
        ..CARGO
    },
    Step {
        name: "all-bills",
        shows: "the statements of 10,000 random histories equal those of an independent model",
        args: simulator!["run", "--bin", "sim", "--", "bills", "--seeds", "10000"],
        ..CARGO
    },
    Step {
        name: "faults",
        shows: "the simulator catches every planted fault, and shrinks a failing seed",
        args: simulator!["test", "--test", "suite", "sim_planted"],
        ..TESTS
    },
    Step {
        name: "share-faults",
        shows: "scenarios and seeds catch the planted faults of rates, and the core's tests those of catalogs and leases",
        // Both packages have a test binary of this name.
        args: simulator![
            "test",
            "-p",
            "tollgate-core",
            "--test",
            "suite",
            "--",
            "planted",
            "--skip",
            "sim_planted"
        ],
        ..TESTS
    },
    Step {
        name: "build",
        shows: "the release binary builds; the following steps run it",
        args: &["build", "--release"],
        ..CARGO
    },
    Step {
        name: "dist",
        shows: "builds the archive, the Debian package, both clients, the chart and their checksums in target/dist",
        program: ".ci/dist",
        ..CARGO
    },
    Step {
        name: "check-dist",
        shows: "the archive and both clients in target/dist install outside the checkout, and guard requests",
        program: ".ci/check-dist",
        ..CARGO
    },
    Step {
        name: "release-demo",
        shows: "the demo of the release binary holds with another seed, and a change reaches the edges within a second",
        args: &["run", "--release", "--", "demo", "--seed", "2"],
        ..CARGO
    },
    Step {
        name: "chaos",
        shows: "15 kills and cut links on real processes break no promise",
        args: chaos!["run", "--kills", "15"],
        ..CARGO
    },
    Step {
        name: "cut",
        shows: "with edges cut off for 3 s, leased units are spent and each is billed once",
        args: chaos!["cut"],
        ..CARGO
    },
    Step {
        name: "rejoin",
        shows: "an isolated follower returns without causing an election",
        args: chaos!["rejoin", "--rounds", "1"],
        ..CARGO
    },
    Step {
        name: "replace",
        shows: "a node is replaced under load, with no edge edited or restarted and no check failed",
        args: chaos!["replace"],
        ..CARGO
    },
    Step {
        name: "healthy",
        shows: "without faults, no request fails, and quotas can be used to their end and are metered exactly",
        args: chaos!["healthy"],
        ..CARGO
    },
    Step {
        name: "campaign",
        shows: "each of sixteen kinds of fault, overlapping with others and beginning with an upgrade from release 0.2.0, breaks no promise (needs nginx and cc)",
        program: ".ci/with-released-binary",
        args: &[
            "sh",
            "-c",
            "cargo run --release -p tollgate-jepsen --bin chaos -- campaign --duration 5m --from \"$TOLLGATE_BINARY_0_2\" \"$@\"",
            "campaign",
        ],
        ..CARGO
    },
    Step {
        name: "campaign-0.3",
        shows: "nor does a campaign that begins with an upgrade from release 0.3.0",
        program: ".ci/with-released-binary",
        args: &[
            "sh",
            "-c",
            "cargo run --release -p tollgate-jepsen --bin chaos -- campaign --duration 5m --from \"$TOLLGATE_BINARY_0_3\" \"$@\"",
            "campaign",
        ],
        ..CARGO
    },
    Step {
        name: "cost",
        shows: "a check, also one with a route, stays within its budget of instructions (needs valgrind)",
        args: &[
            "bench",
            "-p",
            "tollgate-benches",
            "--bench",
            "decision",
            "--",
            "recorded",
        ],
        ..CARGO
    },
    Step {
        name: "old-edge",
        shows: "the edge of 0.1.0 works with nodes of this build, and 0.2.0 and 0.3.0 upgrade under traffic with the right bills",
        program: ".ci/with-released-binary",
        args: &[
            "cargo",
            "test",
            "--workspace",
            "--test",
            "end_to_end",
            "--",
            "--ignored",
            "released_edge::",
            "released_cluster::",
        ],
        ..TESTS
    },
    Step {
        name: "package",
        shows: "the packaged crates alone install a binary whose dev and demo run outside the checkout",
        program: ".ci/check-package",
        // What is tested is that the binary is self-contained, which needs no optimization.
        args: &["--debug"],
        ..CARGO
    },
];

/// Steps that are only run by name, because they install or rewrite files, take very long, judge timings, or need
/// further tools.
const BY_HAND: &[Step] = &[
    Step {
        name: "setup",
        shows: "installs the outside programs of all tests and linters, or those that are named",
        program: ".ci/setup",
        ..CARGO
    },
    Step {
        name: "fuzz",
        shows: "the parsers survive five minutes of fuzzing each (needs a C++ compiler)",
        program: "fuzz/run",
        ..CARGO
    },
    Step {
        name: "figures",
        shows: "what leases cost, and how far a quota is used before anybody is refused; takes minutes",
        // Without the core's assertions, which go through whole books: processor time is among the figures.
        args: &[
            "run",
            "--release",
            "-p",
            "tollgate-jepsen",
            "--no-default-features",
            "--bin",
            "sim",
            "--",
            "figures",
        ],
        ..CARGO
    },
    Step {
        name: "rates",
        shows: "how much of a rate is used, how fairly it is divided, and how fast shares follow demand",
        args: simulator![
            "test",
            "--test",
            "suite",
            "rates::figures",
            "--",
            "--nocapture",
            "--test-threads=1"
        ],
        env: &[("SHARE_SEED_COUNT", "1000")],
        ..TESTS
    },
    Step {
        name: "takeover",
        shows: "leader and issuer killed 20 times each: leases are back after 1 s in the median, 2 s at worst",
        args: chaos!["takeover", "--rounds", "20"],
        ..CARGO
    },
    Step {
        name: "partial-partition",
        shows: "one of five nodes is dead and the leader reaches one follower: the other three elect a leader within 5 s",
        args: chaos!["partial-partition"],
        ..CARGO
    },
    Step {
        name: "restart",
        shows: "planned restarts of all nodes under load fail no request; a contested rate is 92 % used, and never passed",
        args: chaos!["restart"],
        ..CARGO
    },
    Step {
        name: "upgrade",
        shows: "a rolling upgrade under load fails no request, and the cluster version rises only after it",
        before: CHAOS_BUILD,
        args: chaos!["upgrade"],
        ..CARGO
    },
    Step {
        name: "campaign-hour",
        shows: "an hour of overlapping faults on five nodes breaks no promise (needs the step `build`, nginx and cc)",
        before: CHAOS_BUILD,
        args: chaos!["campaign", "--nodes", "5", "--duration", "1h"],
        ..CARGO
    },
    Step {
        name: "outage",
        shows: "no cluster for ten minutes: edges go on, need no more memory, and lose nothing; takes a quarter of an hour",
        args: chaos!["outage"],
        ..CARGO
    },
    Step {
        name: "bench",
        shows: "the decision and commit benchmarks stay within their budgets (needs a quiet machine, valgrind and etcd)",
        args: &[
            "bench",
            "-p",
            "tollgate-benches",
            "--bench",
            "decision",
            "--bench",
            "commit",
            "--no-fail-fast",
        ],
        ..CARGO
    },
    Step {
        name: "gateway",
        shows: "compares nginx alone, with Tollgate and with Lua in Redis (needs the packages that it names)",
        before: &["build", "--release"],
        args: &["bench", "-p", "tollgate-benches", "--bench", "gateway"],
        ..CARGO
    },
    Step {
        name: "visitors",
        shows: "checks from ever new addresses and `/v1/limit`, beside nginx with Lua and Redis (needs the packages that it names)",
        before: &["build", "--release"],
        program: "python3",
        args: &[
            "-B",
            "benches/visitors/measure.py",
            "target/release/tollgate",
        ],
        ..CARGO
    },
    Step {
        name: "distance",
        shows: "the latency of checks at 0, 80 and 200 ms from the cluster, beside Redis (needs the packages of `visitors`)",
        before: &["build", "--release"],
        program: "python3",
        args: &[
            "-B",
            "benches/visitors/distance.py",
            "target/release/tollgate",
        ],
        ..CARGO
    },
    Step {
        name: "llm",
        shows: "what the proxy adds to a streamed answer, and its overshoot, beside LiteLLM (needs `cargo xtask setup litellm`)",
        before: &["build", "--release"],
        program: "python3",
        args: &[
            "benches/llm/compare.py",
            "target/release/tollgate",
            "target/tools/litellm/python",
        ],
        ..CARGO
    },
    Step {
        name: "customers",
        shows: "CPU and latency of checks for 10,000 quiet customers, beside nginx with Redis (needs both); takes 18 minutes",
        before: &["build", "--release"],
        args: &["bench", "-p", "tollgate-benches", "--bench", "customers"],
        ..CARGO
    },
    Step {
        name: "sizing",
        shows: "memory, disk, and the time of apply, restart and snapshot for 100,000 and 1,000,000 customers",
        before: &["build", "--release"],
        args: &[
            "bench",
            "-p",
            "tollgate-benches",
            "--bench",
            "customers",
            "--",
            "sizing",
        ],
        ..CARGO
    },
    Step {
        name: "golden",
        shows: "rewrites the expected answers of the core's scripts; read the diff before you commit it",
        args: &["test", "-p", "tollgate-core"],
        env: &[("REWRITE", "1"), ("UPDATE_EXPECT", "1")],
        success: Success::RanTests,
        ..CARGO
    },
    Step {
        name: "list-api",
        shows: "adds new items of the supported Rust API to its listing, and never removes one",
        args: &["test", "--workspace", "--test", "rules", "supported_api::"],
        env: &[("UPDATE_API", "1")],
        ..TESTS
    },
    Step {
        name: "planted",
        shows: "each planted fault of the protocol and of billing is caught, by which check and after how many seeds",
        args: &[
            "run",
            "--release",
            "-p",
            "tollgate-jepsen",
            "--no-default-features",
            "--features",
            "planted",
            "--bin",
            "sim",
            "--",
            "planted",
        ],
        ..CARGO
    },
];

/// Every step there is.
pub(crate) fn all() -> impl Iterator<Item = &'static Step> {
    CI.iter().chain(FULL).chain(BY_HAND)
}

/// The step of this name.
pub(crate) fn named(name: &str) -> Option<&'static Step> {
    all().find(|step| step.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_step_has_a_name_of_its_own_and_says_what_it_shows() {
        let mut names: Vec<&str> = all().map(|step| step.name).collect();
        names.sort_unstable();
        assert!(names.windows(2).all(|pair| pair[0] != pair[1]), "{names:?}");
        assert!(all().all(|step| !step.name.is_empty() && !step.shows.is_empty()));
        assert!(
            ["ci", "full", "dev"]
                .into_iter()
                .all(|name| named(name).is_none()),
            "these are commands of their own"
        );
    }
}
