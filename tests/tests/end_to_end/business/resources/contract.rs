//! Checks the admin API against its own OpenAPI document, with PyPI's schemathesis.

use super::Dev;
use std::path::Path;
use std::process::Command;

#[test]
fn schemathesis_finds_no_server_error_and_no_broken_contract() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let installed = Command::new(root.join(".ci/install-schemathesis"))
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&installed.stderr);
    assert!(
        installed.status.success(),
        ".ci/install-schemathesis: {errors}"
    );

    let dev = Dev::start();
    let document = dev.api.get("/openapi.json");
    assert!(document["openapi"].as_str().unwrap().starts_with("3.1."));
    let file = dev.dir.path().join("openapi.json");
    std::fs::write(&file, document.to_string()).unwrap();

    let tools = root.join("tests/tools/schemathesis");
    let output = Command::new("python3")
        .args(["-m", "schemathesis.cli", "--no-color", "--config-file"])
        .arg(tools.join("schemathesis.toml"))
        .arg("run")
        .arg(&file)
        .args(["--url", &format!("http://{}", dev.api.address)])
        .args([
            "--header",
            &format!("Authorization: Bearer {}", dev.api.token),
        ])
        .args(["--header", "X-Tollgate-Reason: a test"])
        .env("PYTHONPATH", root.join("target/schemathesis"))
        .env("PYTHONHASHSEED", "0")
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("SCHEMATHESIS_HOOKS", tools.join("hooks.py"))
        .env("no_proxy", "*")
        .current_dir(dev.dir.path())
        .output()
        .unwrap();
    let report = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&report)
    );

    // The run proves nothing if its requests were all turned away, or if the token stopped working.
    let customers = dev.api.get("/customers");
    assert!(
        customers["customers"].as_array().unwrap().len() > 2,
        "{customers}"
    );
}
