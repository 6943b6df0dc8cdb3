//! A program written against what 0.2.0 added to the API of `edge` and `gateway`, by the paths of
//! that release.
//!
//! It must keep compiling and running unchanged. Like `released_api.rs`, it builds structs with
//! literals and matches enums without a wildcard. It also requires `Send` and `Sync` of the types
//! and futures that users move between threads, which the listing of the API cannot see.

use axum::body::{Body, to_bytes};
use axum::{Extension, routing::post};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;
use tollgate_core::account::{Environment, Name, Per};
use tollgate_core::catalog::{Allowance, LicenseStatus, Overage, Pace};
use tollgate_core::credential::{RANDOM_BYTES, compose};
use tollgate_core::ids::Slot;
use tollgate_core::rate::Rate;
use tollgate_core::routes::{ChargeOn, Measure, Route, Router};
use tollgate_core::tariff::Denied;
use tollgate_core::terms::{CallerTerms, Ending, Feature, PlanTerms};
use tollgate_edge::{
    Call, CallerId, CheckRequest, ConfigError, Decision, Edge, EdgeConfig, EdgeError, FakeEdge,
    Guess, GuessCounts, Identity, InFlight, LimitDetails, Reason, Request, Reservation,
    ReservationError, ReservationId, ReserveOptions, SettleError, Status,
};
use tollgate_gateway::{
    Attributes, Caller, Door, DoorError, EndUser, Gateway, GatewayConfig, GatewayError, GrpcConfig,
    GuardedBody, HeaderRules, HttpSettings, IntrospectionClient, OAuthConfig, PenaltyBoxConfig,
    Permit, ProxyConfig, SettingError, Tollgate, TollgateLayer, UpstreamUrl,
};
use tower::ServiceExt;

type Checked<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

const _: () = {
    const fn shared<T: Send + Sync + Unpin>() {}
    shared::<(Edge, FakeEdge, EdgeConfig, Status, Call, Request, Identity)>();
    shared::<(
        CheckRequest,
        Decision,
        InFlight,
        Reservation,
        Guess,
        CallerId,
    )>();
    shared::<(EdgeError, ConfigError, ReservationError, SettleError)>();
    shared::<(Name, Route, Router, CallerTerms, Allowance, Denied)>();
    shared::<(TollgateLayer, Tollgate<()>, GuardedBody<()>, Caller, Permit)>();
    shared::<(Gateway, Door<Edge>, GatewayConfig, HeaderRules)>();
    shared::<(GatewayError, DoorError, SettingError)>();
};

#[tokio::main]
async fn main() -> Checked {
    // Spawning requires every future that these functions await to be `Send`.
    tokio::spawn(calls()).await??;
    tokio::spawn(reservations()).await??;
    tokio::spawn(authentication()).await??;
    tokio::spawn(layer()).await??;
    tokio::spawn(gateway()).await?
}

/// An edge with two routes, and a key that has 1,000 tokens and may use only the first route.
fn edge_and_key() -> Checked<(Edge, String)> {
    let tokens = Name::new("tokens")?;
    let chat = Route {
        id: Name::new("chat")?,
        pattern: "POST /chat".parse()?,
        public: false,
        scopes: BTreeSet::from(["chat".parse()?]),
        feature: Some(Name::new("models")?),
        cost: BTreeMap::new(),
        reserve: BTreeMap::from([(tokens.clone(), 100)]),
        measure: BTreeMap::from([(tokens.clone(), Measure::Header("x-tokens".to_owned()))]),
        charge_on: ChargeOn::Success,
    };
    let mut admin = Route::new(Name::new("admin")?, "GET /admin".parse()?);
    admin.scopes.insert("admin".parse()?);
    let terms = CallerTerms {
        plan: PlanTerms {
            scopes: chat.scopes.clone(),
            features: BTreeMap::from([(Name::new("models")?, Feature::Number(3))]),
            limits: BTreeMap::new(),
            seats: None,
        },
        meters: BTreeSet::from([tokens]),
        credited: BTreeSet::new(),
        allow_ip: Vec::new(),
        ending: Ending::KeyExpired,
        status: Some(LicenseStatus::Active),
        verifier: None,
    };
    let pace = Pace {
        rate: Rate::per_hour(3600)?,
        burst: 50,
    };
    let limits = [
        ("budget", "tokens", Allowance::balance(1000)),
        ("rate", "requests", Allowance::Rate(pace)),
        ("running", "requests", Allowance::Permits(5)),
    ];
    let key = compose(Environment::Live, Slot::of("acme"), &[1; RANDOM_BYTES]);
    let fake = FakeEdge::new();
    fake.admit_plan(&key, "acme", &limits, terms)?;
    fake.set_routes(Router::new([chat, admin].map(Arc::new))?);
    Ok((fake.into_edge(), key.text))
}

async fn tokens_left(edge: &Edge, key: &str) -> Option<u64> {
    let request = Request::new(key).to("POST", "/chat");
    let decision = edge.on(&request).entitlements().await;
    let budget = decision.limits().find(|it| it.name.as_str() == "budget");
    budget.map(|limit| limit.remaining)
}

async fn calls() -> Checked {
    let (edge, key) = edge_and_key()?;
    let mut request = Request::new(&key).to("POST", "/chat");
    request.attributes = &[("team", "red")];
    let call: Call<'_> = edge.on(&request);
    assert!(call.peek().await.is_allowed() && !call.caller_id().is_anonymous());

    let (decision, in_flight) = call.begin().await;
    assert_eq!(decision.route(), edge.route("POST", "/chat").as_ref());
    assert!(decision.scopes().map(|scope| scope.as_str()).eq(["chat"]));
    for LimitDetails { overage, .. } in decision.limit_terms() {
        let (Overage::Reject | Overage::Bill | Overage::Grace | Overage::Throttle) = overage;
    }
    for (_, per) in decision.limits_per_subject() {
        let (Per::Customer | Per::License | Per::Key | Per::User | Per::Ip | Per::Attribute) = per;
    }
    let in_flight = in_flight.ok_or("nothing is held")?;
    in_flight.finish(200, |_, measure| match measure {
        Measure::Header(_) => Some(40),
        Measure::RequestBytes | Measure::ResponseBytes | Measure::DurationMs => None,
    });
    assert_eq!(tokens_left(&edge, &key).await, Some(960));
    assert!(call.check().is_allowed() && call.admit().is_allowed());
    assert!(call.record().await.is_allowed());

    let request = Request::new(&key).to("GET", "/admin");
    let decision = edge.on(&request).check_or_wait().await;
    match decision.denied().ok_or("a scope was not required")? {
        Denied::Scope(scope) => assert_eq!(scope, "admin"),
        other @ (Denied::NoRoute
        | Denied::AmbiguousPath
        | Denied::Address
        | Denied::Feature(_)
        | Denied::UnknownMeter(_)
        | Denied::CostTooLarge(_)
        | Denied::TooManyMeters
        | Denied::TooManyLimits) => return Err(other.to_string().into()),
    }
    assert!(!decision.explain().is_empty());
    Ok(())
}

async fn reserve(edge: &Edge, key: &str) -> Checked<ReservationId> {
    let mut options = ReserveOptions::default();
    (options.ttl, options.refund_on_expiry) = (Duration::from_secs(600), true);
    let request = Request::new(key).to("POST", "/chat");
    let (_, id) = edge.on(&request).reserve(options).await;
    Ok(id.ok_or("no reservation")?)
}

async fn reservations() -> Checked {
    let (edge, key) = edge_and_key()?;
    let tokens = |units| Name::new("tokens").map(|name| (name, units));
    let id = reserve(&edge, &key).await?;
    assert!(edge.reserved(id).ok_or("not open")?.contains(&tokens(100)?));
    let held = edge.extend(id, None, &[("tokens", 50)]).await?;
    assert!(held.contains(&tokens(150)?));
    let counted = edge.settle_costs(id, &[("tokens", 70)]).await?;
    assert!(counted.contains(&tokens(70)?));
    let again = edge.settle_costs(id, &[]).await;
    assert!(matches!(again, Err(ReservationError::Unknown)));

    let id = reserve(&edge, &key).await?;
    edge.settle_response(id, 200, |_, _| Some(30)).await?;
    edge.release(reserve(&edge, &key).await?)?;
    assert_eq!(tokens_left(&edge, &key).await, Some(900));
    Ok(())
}

async fn authentication() -> Checked {
    let (edge, key) = edge_and_key()?;
    assert_eq!(edge.knows_key(&key, None).await, Ok(true));
    let client = Identity::oauth_client("id", "app").with_user("anna");
    assert_eq!(client.with_scopes(["chat"]).user(), Some("anna"));

    let expired = Identity::rejected(Reason::CredentialExpired, "Too old.");
    let request = Request::new("token").to("POST", "/chat");
    let decision = edge.on(&request.authenticated(&expired)).check();
    assert_eq!(decision.reason(), Reason::CredentialExpired);
    assert_eq!(decision.identity_problem(), Some("Too old."));

    let guess = edge.count_guess(Some([203, 0, 113, 9].into())).await;
    guess.map_err(Reason::as_str)?.wrong();
    let GuessCounts { wrong, .. } = edge.guess_counts();
    assert_eq!(wrong, 1);
    Ok(())
}

async fn layer() -> Checked {
    let (edge, key) = edge_and_key()?;
    let rules = HeaderRules::default()
        .credential_headers(&["x-key"])?
        .user_header("x-user")?
        .attribute_header("team", "x-team")?
        .trusted_proxies(&["10.0.0.0/8"])?
        .signature_max_age(Duration::from_secs(60))?
        .legacy_headers(true);
    let layer = TollgateLayer::new(edge.clone())
        .with_rules(rules)
        .with_oauth(&OAuthConfig::default())?
        .with_penalty_box(&PenaltyBoxConfig::default())?
        .with_many_networks_threshold(0)?;
    let chat = async |Extension(caller): Extension<Caller>, _: Extension<Permit>| {
        let models = match caller.feature("models") {
            Some(Feature::Number(models)) => *models,
            Some(Feature::Flag(_) | Feature::Text(_)) | None => 0,
        };
        let body = format!("{} {models}", caller.customer());
        ([("x-tokens", "25")], body)
    };
    let app = axum::Router::new().route("/chat", post(chat)).layer(layer);
    let request = |key: &str| {
        axum::http::Request::post("/chat")
            .header("x-key", key)
            .extension(EndUser("anna".to_owned()))
            .extension(Attributes(vec![("team".to_owned(), "red".to_owned())]))
            .body(Body::empty())
    };
    assert_eq!(app.clone().oneshot(request("")?).await?.status(), 401);
    let response = app.oneshot(request(&key)?).await?;
    assert_eq!(to_bytes(response.into_body(), 100).await?, "acme 3");
    assert_eq!(tokens_left(&edge, &key).await, Some(975));
    Ok(())
}

async fn gateway() -> Checked {
    let listen = "127.0.0.1:0".parse()?;
    let api = TcpListener::bind(listen)?;
    let upstream: UpstreamUrl = api.local_addr()?.to_string().parse()?;
    let mut config = GatewayConfig::new(HttpSettings::new(listen));
    config.http.penalty_box = Some(PenaltyBoxConfig::default());
    config.grpc = Some(GrpcConfig::new(listen));
    config.proxy = Some(ProxyConfig::new(listen, upstream));
    let client = IntrospectionClient::new("id", "id.example", "edge", "secret");
    config.oauth.introspection.push(client);
    config.validate()?;

    let (edge, _) = edge_and_key()?;
    let gateway = Gateway::open(edge.clone(), &config)?;
    assert!(gateway.grpc_addr().is_some() && gateway.proxy_addr().is_some());
    config.http.listen = gateway.http_addr();
    match Gateway::open(edge, &config).err() {
        Some(GatewayError::Listen {
            setting,
            address,
            source: _,
        }) => assert_eq!((setting, address), ("http.listen", config.http.listen)),
        _ => return Err("a port was bound twice".into()),
    }
    gateway.serve(async {}).await;
    Ok(())
}
