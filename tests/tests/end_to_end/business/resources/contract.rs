//! Checks the admin API against its own OpenAPI document, with PyPI's schemathesis and
//! openapi-python-client.

use super::Dev;
use crate::tools::{self, must_succeed, root};

#[test]
fn schemathesis_finds_no_server_error_and_no_broken_contract() {
    if tools::is_missing("schemathesis") {
        return;
    }

    let dev = Dev::start();
    let document = dev.api.get("/openapi.json");
    assert!(document["openapi"].as_str().unwrap().starts_with("3.1."));
    let file = dev.dir.path().join("openapi.json");
    std::fs::write(&file, document.to_string()).unwrap();

    let settings = root().join("tests/tools/schemathesis");
    let output = tools::python("schemathesis")
        .args(["-m", "schemathesis.cli", "--no-color", "--config-file"])
        .arg(settings.join("schemathesis.toml"))
        .arg("run")
        .arg(&file)
        .args(["--url", &format!("http://{}", dev.api.address)])
        .args([
            "--header",
            &format!("Authorization: Bearer {}", dev.api.token),
        ])
        .args(["--header", "X-Tollgate-Reason: a test"])
        .env("PYTHONHASHSEED", "0")
        .env("SCHEMATHESIS_HOOKS", settings.join("hooks.py"))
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

#[test]
fn a_generated_python_client_works() {
    if tools::is_missing("openapi-client") {
        return;
    }

    let dev = Dev::start();
    std::fs::write(
        dev.dir.path().join("openapi.json"),
        dev.api.get("/openapi.json").to_string(),
    )
    .unwrap();
    must_succeed(
        tools::python("openapi-client")
            .arg(root().join("tests/tools/openapi-client/calls.py"))
            .arg(format!("http://{}", dev.api.address))
            .env("TOLLGATE_TOKEN", &dev.api.token)
            .env("no_proxy", "*")
            .current_dir(dev.dir.path()),
    );
}
