//! Tests the admin API and its authorization.

use super::catalog;
use super::cluster::Cluster;
use serde_json::json;
use std::time::Duration;
use tollgate_core::model::catalog::OVERLAP_MS_MAX;
use tollgate_wire::identity::Role;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_is_applied_whole_once_and_against_the_revision_it_was_made_for() {
    let cluster = Cluster::start().await;
    let body = json!({ "file": catalog(20), "reason": "first" });
    let dry = "/admin/v1/apply?dry_run=true";
    let (status, shown) = cluster.post(dry, &[], &body).await;
    assert_eq!(
        (status, shown["changed"].as_u64()),
        (200, Some(3)),
        "{shown}"
    );
    assert_eq!(shown["diff"][0]["resource"], json!("plan/free@1"));
    assert_eq!(
        cluster.get("/admin/v1/customers").await["customers"],
        json!([]),
        "a dry run changes nothing"
    );

    let mut wrong = body.clone();
    wrong["file"]["license"][0]["plan"] = json!("none");
    let (status, problem) = cluster.post(dry, &[], &wrong).await;
    assert_eq!(status, 422, "{problem}");

    let once = [("idempotency-key", "one")];
    let (status, done) = cluster.post("/admin/v1/apply", &once, &body).await;
    assert_eq!((status, &done["changed"]), (200, &json!(3)), "{done}");
    let again = cluster.post("/admin/v1/apply", &once, &body).await;
    assert_eq!(
        again,
        (200, done.clone()),
        "the same answer to the same request"
    );
    let other = json!({ "file": catalog(21), "reason": "first" });
    let (status, problem) = cluster.post("/admin/v1/apply", &once, &other).await;
    assert_eq!(status, 409, "{problem}");

    let old = [("if-match", "\"1-1\"")];
    let (status, problem) = cluster.post("/admin/v1/apply", &old, &other).await;
    assert_eq!(
        (status, &problem["current"]),
        (412, &done["revision"]),
        "{problem}"
    );
    let tag = format!("\"{}\"", done["revision"].as_str().unwrap());
    let (status, shown) = cluster.post(dry, &[("if-match", &tag)], &other).await;
    assert_eq!((status, &shown["changed"]), (200, &json!(1)), "{shown}");
    assert_eq!(
        shown["diff"][0]["resource"],
        json!("plan/free@2"),
        "what stands is compared with"
    );
    let before = &shown["diff"][0]["before"]["limits"][0]["allowance"];
    assert_eq!(before["quota"]["units"], json!(20));
    let (status, problem) = cluster.post(dry, &old, &other).await;
    assert_eq!(status, 412, "{problem}");
    let (status, _) = cluster
        .post("/admin/v1/apply", &[("if-match", &tag)], &other)
        .await;
    assert_eq!(status, 200);

    let audit = cluster.get("/admin/v1/audit?after=0").await;
    let entries = audit["entries"].as_array().unwrap();
    assert_eq!(entries.len(), 4, "{audit}");
    assert_eq!(
        (&entries[0]["principal"], &entries[0]["reason"]),
        (&json!("root"), &json!("first"))
    );
    let page = cluster.get("/admin/v1/audit?after=1&limit=2").await;
    assert_eq!(
        (page["entries"].as_array().unwrap().len(), &page["next"]),
        (2, &json!(3))
    );
    assert_eq!(page["newest"], json!(4));
    cluster.stop().await;
}

/// Under one key each: a file of several log entries, a key, another secret for it, a revocation.
async fn ask_again(cluster: &Cluster) -> [(u16, serde_json::Value); 4] {
    let ids = (0..1500).map(|n| format!("customer-number-{n:05}-of-a-large-file"));
    let mut file = catalog(20);
    file["customer"] = ids.map(|id| json!({ "id": id })).collect();
    file["customer"][0]["id"] = json!("acme");
    let file = json!({ "file": file, "reason": "once" });
    let key = json!({ "license": "acme-free", "reason": "once" });
    let post = |path, once, body| async move {
        let headers = [("idempotency-key", once)];
        cluster.post(path, &headers, &body).await
    };
    let applied = post("/admin/v1/apply", "file", file).await;
    let made = post("/admin/v1/keys", "key", key).await;
    let [rotate, revoke] = ["rotate", "revoke"].map(|change| {
        let key = made.1["key"].as_str().unwrap();
        format!("/admin/v1/keys/{key}/{change}")
    });
    let once = json!({ "reason": "once" });
    let rotated = post(&rotate, "rotation", once.clone()).await;
    let revoked = post(&revoke, "revocation", once).await;
    [applied, made, rotated, revoked]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_is_made_once_through_a_change_of_leader_and_a_restart() {
    let mut cluster = Cluster::start().await;
    let mut first = ask_again(&cluster).await;
    // What is told once.
    for (_, answer) in &mut first[1..3] {
        let credential = answer["credential"].take();
        assert!(credential.is_string(), "{answer}");
    }
    let changed = |answers: &[(u16, serde_json::Value); 4]| {
        [&answers[0].1, &answers[3].1].map(|answer| answer["changed"].as_u64())
    };
    assert_eq!(changed(&first), [Some(1502), Some(1)]);

    let leader = cluster.status(1).await["leader"].as_u64().unwrap();
    cluster.stop_node(leader).await;
    cluster.settled().await;
    assert_eq!(ask_again(&cluster).await, first);

    cluster.start_node(leader).await.unwrap();
    for node in 1..=3 {
        cluster.stop_node(node).await;
    }
    for node in 1..=3 {
        cluster.start_node(node).await.unwrap();
    }
    cluster.settled().await;
    assert_eq!(ask_again(&cluster).await, first);
    let body = json!({ "file": catalog(20), "reason": "twice" });
    for (path, once) in [("/admin/v1/apply", "file"), ("/admin/v1/apply", "key")] {
        let headers = [("idempotency-key", once)];
        let (status, problem) = cluster.post(path, &headers, &body).await;
        assert_eq!(status, 409, "{problem}");
        let words = problem["detail"].as_str().unwrap();
        assert!(
            words.contains("was used for a different request"),
            "{words}"
        );
    }
    let audit = cluster.get("/admin/v1/audit?after=1503").await;
    assert_eq!(audit["entries"].as_array().unwrap().len(), 2, "{audit}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_larger_than_a_log_entry_is_applied_as_a_whole() {
    let cluster = Cluster::start().await;
    let ids: Vec<String> = (0..2000)
        .map(|n| format!("customer-number-{n:05}-of-a-large-file"))
        .collect();
    let customers: Vec<_> = ids.iter().map(|id| json!({ "id": id })).collect();
    let mut file = catalog(20);
    file["customer"] = json!(customers);
    file["license"] = json!([{ "id": "none", "customer": "nobody", "plan": "free" }]);
    let (status, problem) = cluster.apply(file.clone()).await;
    assert_eq!(status, 422, "{problem}");
    assert_eq!(
        cluster.get("/admin/v1/customers").await["customers"],
        json!([]),
        "nothing is half-applied"
    );
    file["license"] = json!([]);
    let body = json!({ "file": file, "reason": "why ".repeat(125) });
    let (status, done) = cluster.post("/admin/v1/apply", &[], &body).await;
    assert_eq!((status, &done["changed"]), (200, &json!(2001)), "{done}");
    let page = cluster.get("/admin/v1/customers?limit=1000").await;
    let after = page["next"].as_str().unwrap();
    assert_eq!(after, ids[999]);
    let page = cluster
        .get(&format!("/admin/v1/customers?limit=1000&after={after}"))
        .await;
    assert_eq!(
        (page["customers"].as_array().unwrap().len(), &page["next"]),
        (1000, &json!(null))
    );

    // Long entries come in shorter pages, none left out.
    let (mut seen, mut next) = (Vec::new(), json!(0));
    while let Some(after) = next.as_u64() {
        let path = format!("/admin/v1/audit?limit=1000&after={after}");
        let page = cluster.get(&path).await;
        let entries = page["entries"].as_array().unwrap();
        assert!(entries.len() < 600, "{} entries", entries.len());
        seen.extend(entries.iter().filter_map(|entry| entry["seq"].as_u64()));
        next = page["next"].clone();
    }
    assert_eq!(seen, (1..=2001).collect::<Vec<u64>>());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_cannot_be_are_refused_with_words() {
    let cluster = Cluster::start().await;
    let mut fortnightly = catalog(20);
    fortnightly["plan"][0]["limit"][0]["window"] = json!("fortnight");
    let mut unknown = catalog(20);
    unknown["plan"][0]["colour"] = json!("red");
    let reason = "a test";
    let cases = [
        (
            422,
            "plan[0].limit[0].window",
            json!({ "file": fortnightly, "reason": reason }),
        ),
        (
            400,
            "unknown field `colour`",
            json!({ "file": unknown, "reason": reason }),
        ),
        (400, "a reason is required", json!({ "file": catalog(20) })),
        (400, "unknown field `fiel`", json!({ "fiel": catalog(20) })),
        (
            400,
            "the reason is empty",
            json!({ "file": catalog(20), "reason": " " }),
        ),
    ];
    for (expected, words, body) in cases {
        let (status, problem) = cluster.post("/admin/v1/apply", &[], &body).await;
        assert_eq!(status, expected, "{problem}");
        assert!(problem.to_string().contains(words), "{words}: {problem}");
    }
    let ask = |method, path, body| cluster.ask(1, "root", method, path, &[], body);
    let (status, problem) = ask("POST", "/admin/v1/apply", Some(vec![b' '; 1024 * 1024 + 1])).await;
    assert_eq!(
        (status, &problem["title"]),
        (413, &json!("The body is too large"))
    );
    let (status, problem) = ask("POST", "/admin/v1/apply", Some(b"{\"file\":".to_vec())).await;
    assert_eq!(status, 400, "{problem}");
    let (status, problem) = ask("GET", "/admin/v1/nothing", None).await;
    assert_eq!((status, &problem["status"]), (404, &json!(404)));
    assert_eq!(problem["type"], json!("/problems/not-found"));
    let long = json!({ "file": catalog(20), "reason": "x".repeat(70_000) });
    for path in ["/admin/v1/apply", "/admin/v1/apply?dry_run=true"] {
        let (status, problem) = cluster.post(path, &[], &long).await;
        assert_eq!(status, 400, "{problem}");
        assert!(
            problem
                .to_string()
                .contains("the reason has 70000 bytes, at most 512"),
            "{problem}"
        );
    }
    let (status, problem) = ask("DELETE", "/admin/v1/keys", None).await;
    assert_eq!((status, &problem["status"]), (405, &json!(405)));
    let (status, problem) = ask("GET", "/admin/v1/accounts?limit=0", None).await;
    assert_eq!(status, 400, "{problem}");
    let (status, problem) = ask("GET", "/admin/v1/accounts?colour=red", None).await;
    assert_eq!(status, 400, "{problem}");
    let (status, problem) = ask(
        "POST",
        "/admin/v1/keys/none/revoke",
        Some(b"{\"reason\":\"x\"}".to_vec()),
    )
    .await;
    assert_eq!(status, 404, "{problem}");
    // A list with the values of the fields, in their order.
    let listed = Some(b"[null,\"x\"]".to_vec());
    let (status, problem) = ask("POST", "/admin/v1/keys/none/rotate", listed).await;
    assert_eq!(status, 400, "{problem}");
    let long = json!({ "overlap_ms": OVERLAP_MS_MAX + 1, "reason": reason });
    let (status, problem) = cluster.post("/admin/v1/keys/none/rotate", &[], &long).await;
    assert_eq!(status, 400, "{problem}");
    assert!(problem.to_string().contains("`overlap_ms`"), "{problem}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_role_may_do_what_its_routes_allow() {
    let cluster = Cluster::start().await;
    for role in [Role::Viewer, Role::Operator, Role::Billing] {
        cluster.issue(role, role.as_str());
    }
    // Who passes meets an empty body.
    for (method, path, allowed) in [
        (
            "GET",
            "/admin/v1/audit",
            &["viewer", "operator", "billing", "root"][..],
        ),
        ("POST", "/admin/v1/keys", &["operator", "root"]),
        ("POST", "/admin/v1/keys/none/revoke", &["operator", "root"]),
        ("POST", "/admin/v1/keys/none/rotate", &["operator", "root"]),
        ("POST", "/admin/v1/write-offs", &["billing", "root"]),
        ("POST", "/admin/v1/write-offs/lost", &["billing", "root"]),
        ("POST", "/admin/v1/apply", &["root"]),
        ("POST", "/admin/v1/cluster/upgrade", &["root"]),
    ] {
        for who in ["viewer", "operator", "billing", "root", "e1"] {
            let (status, answer) = cluster.ask(1, who, method, path, &[], None).await;
            let expected = allowed.contains(&who);
            assert_eq!(status != 403, expected, "{who} {method} {path}: {answer}");
        }
    }
    let ask = cluster.ask(1, "viewer", "POST", "/admin/v1/keys", &[], None);
    let words = ask.await.1["detail"].as_str().unwrap().to_owned();
    let expected = "this needs the role operator or support or admin; found tollgate://loop/viewer/viewer, of role viewer";
    assert_eq!(words, expected);
    let (status, problem) = cluster
        .ask(1, "e1", "GET", "/admin/v1/status", &[], None)
        .await;
    assert_eq!(status, 403, "{problem}");
    assert!(problem.to_string().contains("edge/e1"), "{problem}");
    let (status, _) = cluster.ask(1, "e1", "GET", "/livez", &[], None).await;
    assert_eq!(status, 200);
    let (status, text) = cluster.ask(2, "root", "GET", "/metrics", &[], None).await;
    assert_eq!(status, 200);
    let text = text.as_str().unwrap();
    assert!(text.contains("\ntollgate_slots_unowned 0\n"), "{text}");
    assert!(
        text.contains("tollgate_alarms_total{kind=\"excess\"} 0"),
        "{text}"
    );
    cluster.stop().await;
}

/// `released_series.txt` lists the types and series that release 0.1.0 exported, and
/// `added_series.txt` those that came later.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_have_the_released_names_types_and_labels() {
    let cluster = Cluster::start().await;
    // This series is missing until the leader has confirmed the node's replica.
    let complete = async {
        loop {
            let (_, page) = cluster.ask(1, "root", "GET", "/metrics", &[], None).await;
            let page = page.as_str().unwrap();
            if page.contains("tollgate_confirmed_age_seconds") {
                return page.to_owned();
            }
            tokio::task::yield_now().await;
        }
    };
    let page = tokio::time::timeout(Duration::from_secs(30), complete)
        .await
        .unwrap();
    let page = page.replace(env!("CARGO_PKG_VERSION"), "VERSION");
    let mut series: Vec<_> = page
        .lines()
        .filter(|line| !line.starts_with("# HELP "))
        // These exist only on Linux. The end-to-end test of monitoring covers them.
        .filter(|line| !line.trim_start_matches("# TYPE ").starts_with("process_"))
        .map(|line| match line.rsplit_once(' ') {
            Some((series, _value)) if !line.starts_with('#') => series,
            _ => line,
        })
        .collect();
    series.sort_unstable();
    let released = include_str!("released_series.txt").lines();
    let mut expected: Vec<_> = released
        .chain(include_str!("added_series.txt").lines())
        .collect();
    expected.sort_unstable();
    assert_eq!(series, expected);
    cluster.stop().await;
}
