//! Real requests on their way to a real upstream: through `tollgate dev`, the proxy, the tower layer,
//! and the five gateways with the recipes of `cluster/gateways`.

mod adapters;
mod bounds;
mod catalog;
pub(crate) mod client;
mod credentials;
mod dev;
mod existing_api;
mod fronts;
mod http2_client;
mod licensing;
mod limiter;
mod listeners;
mod manual;
mod metered;
mod model_server;
mod overage;
mod proxy;
mod recipes;
mod seats;
pub(crate) mod setup;
mod upstream;
mod windows;
