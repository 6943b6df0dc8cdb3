//! The list of steps. Owns every command line of a check; refuses logic. A new check is one more entry here.
//!
//! Read next: `run.rs` for how a step is run and judged.

/// One check: a command with a name.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Step {
    /// What `cargo xtask` calls it.
    pub(crate) name: &'static str,
    /// What its success shows, in a line.
    pub(crate) shows: &'static str,
    /// The program; `cargo` means the one that runs us.
    pub(crate) program: &'static str,
    /// Its arguments; a caller's own go in front of a `--`.
    pub(crate) args: &'static [&'static str],
    /// Added to its environment.
    pub(crate) env: &'static [(&'static str, &'static str)],
    /// What success takes.
    pub(crate) success: Success,
}

/// What a step must do to have passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Success {
    /// Its command exits with 0.
    ExitCode,
    /// As well, it ran at least one test: a filter that matches nothing must not look green.
    RanTests,
}

/// The runner on real processes sees the whole product; without this, the simulator is built without it.
pub(crate) const CHAOS: &str = "tollgate-jepsen/chaos";

/// Among arguments, or as the value of a variable: a number that only this content of the repository has. It is checked alike every time, whichever commit
/// has it.
pub(crate) const CONTENT: &str = "{content}";

/// Arguments of cargo that build the chaos runner and run it with these.
macro_rules! chaos {
    ($($arg:expr),*) => {
        &[
            "run", "--release", "-p", "tollgate-jepsen", "--features", "chaos", "--bin", "chaos", "--", $($arg),*
        ]
    };
}

/// The same for the simulator, with the core's assertions, which a release build is without.
macro_rules! sim {
    ($($arg:expr),*) => {
        &["run", "--profile", "proof", "-p", "tollgate-jepsen", "--bin", "sim", "--", $($arg),*]
    };
}

const CARGO: Step = Step {
    name: "",
    shows: "",
    program: "cargo",
    args: &[],
    env: &[],
    success: Success::ExitCode,
};

/// What `cargo xtask ci` runs, cheapest first.
pub(crate) const CI: &[Step] = &[
    Step {
        name: "lock",
        shows: "Cargo.lock names what the manifests ask for, and all of it can be had",
        args: &["fetch", "--locked"],
        ..CARGO
    },
    Step {
        name: "fmt",
        shows: "formatted",
        args: &["fmt", "--all", "--check"],
        ..CARGO
    },
    Step {
        name: "clippy",
        shows: "no lint of ours or clippy's fires, tests and benches included",
        args: &[
            "clippy",
            "--workspace",
            "--all-targets",
            "--features",
            CHAOS,
            "--",
            "-D",
            "warnings",
        ],
        ..CARGO
    },
    Step {
        name: "docs",
        shows: "the documentation builds and its links lead somewhere",
        args: &[
            "doc",
            "--workspace",
            "--no-deps",
            "--document-private-items",
        ],
        // The documentation is for those who work here: private items are in it, and may be linked to.
        env: &[(
            "RUSTDOCFLAGS",
            "-D warnings -A rustdoc::private-intra-doc-links",
        )],
        ..CARGO
    },
    Step {
        name: "test",
        shows: "the README's second command: all tests, the crate arrows and cluster/ as it is among them",
        args: &["test", "--workspace"],
        // Most of them wait for timers, disks and sockets: on two cores it takes a minute less than with two threads.
        env: &[("RUST_TEST_THREADS", "4")],
        success: Success::RanTests,
        ..CARGO
    },
    Step {
        name: "test-chaos",
        shows: "the tests of the chaos runner, which that command builds without",
        args: &["test", "--workspace", "--features", CHAOS, "chaos"],
        success: Success::RanTests,
        ..CARGO
    },
    Step {
        name: "loom",
        shows: "every interleaving of the cells is right, and loom catches each broken variant",
        args: &[
            "test",
            "-p",
            "tollgate-counters",
            "--release",
            "--test",
            "loom_*",
        ],
        // The flag changes every crate: a folder of its own spares the others a rebuild.
        env: &[
            ("RUSTFLAGS", "--cfg loom"),
            ("CARGO_TARGET_DIR", "target-loom"),
        ],
        success: Success::RanTests,
        ..CARGO
    },
    Step {
        name: "sim",
        shows: "1,000 seeds of whole simulated clusters under faults break no promise and no assertion; full size: 10,000",
        args: sim!["run", "--seeds", "1000"],
        ..CARGO
    },
    Step {
        name: "fresh",
        shows: "3,000 seeds more that no content of this repository had before; what they find becomes a test",
        args: sim!["run", "--seeds", "3000", "--from", CONTENT],
        ..CARGO
    },
    Step {
        name: "fresh-models",
        shows: "such seeds for the two random models of shares, and for real Raft on our storage",
        args: &[
            "test",
            "--workspace",
            "--test",
            "shares",
            "--test",
            "seeded_faults",
            "--",
            "no_trouble_lets_more_through",
            "no_order_of_moves",
            "no_seed_breaks_a_promise",
        ],
        env: &[("FIRST_SEED", CONTENT)],
        success: Success::RanTests,
        ..CARGO
    },
    Step {
        name: "faults",
        shows: "the simulator catches every planted fault, and shrinks a failing seed; their medians: cargo xtask planted",
        args: &[
            "test",
            // As `sim`, whose dependencies are built.
            "--profile",
            "proof",
            "-p",
            "tollgate-jepsen",
            "--features",
            "planted",
            "--test",
            "sim_planted",
        ],
        success: Success::RanTests,
        ..CARGO
    },
    Step {
        name: "share-faults",
        shows: "each planted fault of rates that are divided over edges is caught, and those that the core's own models find",
        args: &[
            "test",
            // Not `-p`: its dependencies would be built anew, with fewer features.
            "--workspace",
            "--features",
            "tollgate-core/planted",
            "--test",
            "shares",
            "--test",
            "catalog",
            "--test",
            "protocol",
            "planted",
        ],
        success: Success::RanTests,
        ..CARGO
    },
    Step {
        name: "build",
        shows: "the binary, as it is shipped and as chaos runs it",
        args: &["build", "--release"],
        ..CARGO
    },
    Step {
        name: "demo",
        shows: "the README's first command ends in a verdict that holds",
        args: &["run", "--release", "--", "demo"],
        ..CARGO
    },
    Step {
        name: "demo-again",
        shows: "and so does another story",
        args: &["run", "--release", "--", "demo", "--seed", "2"],
        ..CARGO
    },
    Step {
        name: "chaos",
        shows: "15 kills -9 and cut links on real processes break no promise; full size: 200 kills",
        args: chaos!["run", "--kills", "15"],
        ..CARGO
    },
    Step {
        name: "cut",
        shows: "links between edges and nodes cut for 3 s: held units are spent, every unit settles once",
        args: chaos!["cut"],
        ..CARGO
    },
    Step {
        name: "rejoin",
        shows: "an isolated follower returns and deposes nobody; full size: 5 returns",
        args: chaos!["rejoin", "--rounds", "1"],
        ..CARGO
    },
    Step {
        name: "healthy",
        shows: "quotas used up while nothing is wrong: usable to their end, and metered to the unit",
        args: chaos!["healthy"],
        ..CARGO
    },
    Step {
        name: "cost",
        shows: "a decision takes at most 3 % more instructions than are recorded for it (needs valgrind)",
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
];

/// What is run by hand: it rewrites files, takes long, judges times that a shared machine does not keep, or needs a tool
/// that CI does not install.
const BY_HAND: &[Step] = &[
    Step {
        name: "figures",
        shows: "what leases cost, and how far a quota is used before anybody is refused; takes minutes",
        // Without the core's assertions, which go through whole books: processor time is among the figures.
        args: &[
            "run",
            "--release",
            "-p",
            "tollgate-jepsen",
            "--bin",
            "sim",
            "--",
            "figures",
        ],
        ..CARGO
    },
    Step {
        name: "rates",
        shows: "how much of a rate is used, how fairly it is divided, how fast shares follow demand, and with how many messages",
        args: &[
            "test",
            "-p",
            "tollgate-core",
            "--test",
            "shares",
            "figures",
            "--",
            "--include-ignored",
            "--nocapture",
            "--test-threads=1",
        ],
        success: Success::RanTests,
        ..CARGO
    },
    Step {
        name: "takeover",
        shows: "leader and issuer killed 20 times each: leases are back after 1 s in the median, 2 s at worst",
        args: chaos!["takeover", "--rounds", "20"],
        ..CARGO
    },
    Step {
        name: "restart",
        shows: "planned restarts of all nodes under load fail no request; a contested rate is 92 % used, and never passed",
        args: chaos!["restart"],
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
        shows: "both benches in turn meet their goals; on a quiet machine, with valgrind and etcd",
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
        name: "golden",
        shows: "rewrites the expected answers of the core's scripts; read the diff before you commit it",
        args: &["test", "-p", "tollgate-core"],
        env: &[("REWRITE", "1"), ("UPDATE_EXPECT", "1")],
        success: Success::RanTests,
        ..CARGO
    },
    Step {
        name: "planted",
        shows: "each planted fault of the protocol is caught, by which check and after how many seeds",
        args: &[
            "run",
            "--release",
            "-p",
            "tollgate-jepsen",
            "--features",
            "planted",
            "--bin",
            "sim",
            "--",
            "planted",
        ],
        ..CARGO
    },
    Step {
        name: "deny",
        shows: "licences, banned and doubled crates, sources (needs cargo-deny)",
        args: &["deny", "check", "bans", "licenses", "sources"],
        ..CARGO
    },
];

/// Every step there is.
pub(crate) fn all() -> impl Iterator<Item = &'static Step> {
    CI.iter().chain(BY_HAND)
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
        assert!(named("ci").is_none(), "ci is the list, not a step");
    }
}
