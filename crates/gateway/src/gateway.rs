//! [`Gateway`]: opens the listeners of an edge process and shuts them down together.

use crate::api::{self, AppState};
use crate::auth::Authenticator;
use crate::config::GatewayConfig;
use crate::guard::{DecisionLog, SettingError};
use crate::layer::TollgateLayer;
use crate::open_files;
#[cfg(feature = "proxy")]
use crate::proxy::Proxy;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tollgate_edge::Edge;
use tollgate_http::{Listener, ListenerLimits};

/// Why a [`Gateway`] cannot be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum GatewayError {
    /// A setting is wrong.
    #[error(transparent)]
    Setting(#[from] SettingError),
    /// An address cannot be bound.
    #[error(
        "cannot listen on {address} (TCP): {source}; choose another address for `{setting}`, or stop what uses it"
    )]
    Listen {
        /// The setting that holds the address, such as `proxy.listen`.
        setting: &'static str,
        /// The configured address.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
}

/// The listeners of an edge: the HTTP API and, if configured, the Envoy service and the reverse proxy.
pub struct Gateway {
    state: Arc<AppState<Edge>>,
    http: Listener,
    grpc: Option<Listener>,
    #[cfg(feature = "proxy")]
    proxy: Option<(Listener, Proxy)>,
    drain_delay: Duration,
    drain_timeout: Duration,
}

impl Gateway {
    /// Binds every configured address. No request is answered until [`Gateway::serve`] runs.
    ///
    /// Call it inside a tokio runtime.
    ///
    /// # Errors
    /// Returns [`GatewayError`] if a setting is wrong or an address cannot be bound.
    pub fn open(edge: Edge, config: &GatewayConfig) -> Result<Self, GatewayError> {
        config.validate()?;
        let rules = config.http.header_rules()?;
        let mut abuse = config.http.abuse_guard()?;
        abuse.log = config
            .decision_log
            .as_ref()
            .map(DecisionLog::open)
            .transpose()?;
        if rules.refuses_test_keys() {
            edge.explain_test_keys_as_refused();
        }
        let listeners =
            1 + usize::from(config.grpc.is_some()) + usize::from(config.proxy.is_some());
        let descriptors = open_files::per_listener(listeners);
        let limits = config.http.limits(descriptors);
        let bind = |setting, address, limits| {
            Listener::bind(address, limits).map_err(|source| GatewayError::Listen {
                setting,
                address,
                source,
            })
        };
        let http = bind("http.listen", config.http.listen, limits)?;
        let grpc = config
            .grpc
            .as_ref()
            .map(|grpc| bind("grpc.listen", grpc.listen, limits));
        let authenticator = Arc::new(Authenticator::new(&config.oauth)?);
        let token_metrics = Arc::<crate::guard::llm::TokenMetrics>::default();
        #[cfg(feature = "proxy")]
        let proxy = config.proxy.as_ref().map(|proxy| {
            // Each client needs a second descriptor for the upstream, and idle ones stay in a pool.
            let pooled = descriptors / 5;
            let limits = ListenerLimits {
                connections: 2 * pooled,
                idle_timeout: proxy.idle_timeout,
                // Whoever has a load balancer in front gives it time to notice.
                stays_open: config.http.drain_delay.is_zero(),
                ..limits
            };
            let layer = TollgateLayer::new(edge.clone()).with_rules(rules.clone());
            let layer = layer
                .with_authenticator(authenticator.clone())
                .with_token_metrics(token_metrics.clone());
            let layer = layer.with_abuse_guard(abuse.clone());
            let service = Proxy::new(proxy, &layer, pooled)?;
            Ok::<_, GatewayError>((bind("proxy.listen", proxy.listen, limits)?, service))
        });
        let grpc = grpc.transpose()?;
        #[cfg(feature = "proxy")]
        let proxy = proxy.transpose()?;
        let mut state = AppState::new(edge, rules, Some(http.slots()));
        state.authenticator = authenticator;
        state.token_metrics = token_metrics;
        state.allows_license_checks = config.http.allow_license_checks;
        state.allows_limits = config.http.allow_limits;
        state.abuse = abuse;
        #[cfg(feature = "proxy")]
        if let Some(tls) = proxy.as_ref().and_then(|(_, proxy)| proxy.tls.as_ref()) {
            state.proxy_reload_failed = tls.reload_failed.clone();
        }
        Ok(Self {
            grpc,
            #[cfg(feature = "proxy")]
            proxy,
            state: Arc::new(state),
            http,
            drain_delay: config.http.drain_delay,
            drain_timeout: config.http.drain_timeout,
        })
    }

    /// The address of the HTTP API, with the real port if port 0 was asked for.
    #[must_use]
    pub fn http_addr(&self) -> SocketAddr {
        self.http.address()
    }

    /// The address of the Envoy service, if it is configured.
    #[must_use]
    pub fn grpc_addr(&self) -> Option<SocketAddr> {
        self.grpc.as_ref().map(Listener::address)
    }

    /// The address of the reverse proxy, if it is configured.
    #[must_use]
    pub fn proxy_addr(&self) -> Option<SocketAddr> {
        #[cfg(feature = "proxy")]
        if let Some((listener, _)) = &self.proxy {
            return Some(listener.address());
        }
        None
    }

    /// Serves until `stop` completes, then shuts down gracefully.
    ///
    /// The health checks fail first. After `drain_delay` the ports close, and running requests get
    /// `drain_timeout` to finish. Without a `drain_delay`, the proxy serves new connections until they
    /// have finished. Close the edge afterwards, so that their usage is reported.
    ///
    /// Open reservations get the same time to be settled at another edge. Without a `drain_delay` there may
    /// be no other edge, so the HTTP API stays open for them, and refuses new ones.
    pub async fn serve(self, stop: impl Future<Output = ()>) {
        let (close, closing) = watch::channel(());
        let (state, delay, timeout) = (self.state.clone(), self.drain_delay, self.drain_timeout);
        let drain = async move {
            stop.await;
            state.start_draining();
            tokio::time::sleep(delay).await;
            drop(close);
            let deadline = Instant::now() + timeout;
            state.settlements.drain_reservations(deadline).await;
        };
        let flushed = self.flush_decision_log();
        tokio::join!(drain, self.listen(closing));
        flushed.await;
    }

    /// Returns a future that writes what the decision log holds when it is awaited. Closing the edge ends
    /// the open reservations, which adds their lines.
    #[doc(hidden)]
    pub fn flush_decision_log(&self) -> impl Future<Output = ()> + use<> {
        let log = self.state.abuse.log.clone();
        async move {
            if let Some(log) = log {
                log.flush().await;
            }
        }
    }

    /// Runs the listeners until `closing` closes. The future is boxed so that the servers are compiled
    /// in this crate, and not again in each program that awaits it.
    fn listen(self, closing: watch::Receiver<()>) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let closed = move || {
            let mut closing = closing.clone();
            async move {
                let _ = closing.changed().await;
            }
        };
        #[cfg(feature = "proxy")]
        let proxy_closed = closed();
        // Envoy and the middlewares still have to say how their running requests end.
        let (state, drain_timeout) = (self.state.clone(), self.drain_timeout);
        // A load balancer has had time to turn to other edges, which pass settlements on.
        let is_balanced = !self.drain_delay.is_zero();
        let settled = move || {
            let (state, closed) = (state.clone(), closed());
            async move {
                closed.await;
                let deadline = Instant::now() + drain_timeout;
                if !is_balanced {
                    state.settlements.drain_reservations(deadline).await;
                }
                state.settlements.await_tickets(deadline).await;
            }
        };
        #[cfg(feature = "envoy")]
        let state = self.state.clone();
        let http = self.http.serve(api::service(self.state), settled());
        Box::pin(async move {
            let grpc = async {
                #[cfg(feature = "envoy")]
                if let Some(listener) = self.grpc {
                    crate::envoy::serve(state, listener, settled()).await;
                }
            };
            let proxy = async {
                #[cfg(feature = "proxy")]
                if let Some((listener, proxy)) = self.proxy {
                    proxy.serve(listener, proxy_closed).await;
                }
            };
            tokio::join!(http, grpc, proxy);
        })
    }
}
