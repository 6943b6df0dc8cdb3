//! Sends the catalog's routes, models and namespaces to an edge.

use tollgate_core::base::tagged::Tagged;
use tollgate_core::catalog::Catalog;
use tollgate_core::model::terms::ITEM_BYTES_MAX;
use tollgate_core::protocol::message::{ApiRoutes, NodeMessage};
use tollgate_core::protocol::needs::{can_decode_path_rules, can_decode_route};
use tollgate_core::protocol::version::{EDGE_PROTOCOL_2, EDGE_PROTOCOL_5};
use tollgate_wire::frame::Class;

/// The space for routes in one message.
const PART_BYTES_MAX: usize = Class::Control.payload_max() - 256;

const _: () = assert!(ITEM_BYTES_MAX <= PART_BYTES_MAX);

/// The messages that carry all routes. An edge whose protocol is too old for a route gets none, and is
/// refused every key meanwhile.
pub(super) fn messages(catalog: &Catalog, protocol: u16) -> Vec<NodeMessage> {
    let revision = catalog.routes_revision();
    if protocol < EDGE_PROTOCOL_2 || protocol < catalog.llm_protocol() {
        return Vec::new();
    }
    // Without the rules, an older edge only refuses more spellings.
    let paths = Some(catalog.path_rules()).filter(|rules| can_decode_path_rules(protocol, *rules));
    let routes: Vec<_> = catalog
        .routes()
        .map(|it| (it.clone(), catalog.llm_route(&it.id)))
        .collect();
    let models: Vec<_> = catalog
        .models()
        .filter(|_| catalog.has_llm_routes())
        .cloned()
        .collect();
    if routes
        .iter()
        .any(|(route, _)| !can_decode_route(protocol, route))
    {
        return Vec::new();
    }
    let empty = ApiRoutes {
        revision,
        paths: paths.unwrap_or_default(),
        ..ApiRoutes::default()
    };
    let mut part = ApiRoutes {
        is_first: true,
        ..empty.clone()
    };
    let (mut parts, mut bytes) = (Vec::new(), 0);
    let mut make_room = |part: &mut ApiRoutes, size| {
        if bytes + size > PART_BYTES_MAX {
            parts.push(std::mem::replace(part, empty.clone()));
            bytes = 0;
        }
        bytes += size;
    };
    for (route, llm) in routes {
        let llm = llm.map(|llm| (route.id.clone(), llm.clone()));
        make_room(&mut part, Tagged((&route, &llm)).size_bytes());
        part.routes.push((*route).clone());
        part.llm.extend(llm);
    }
    for model in models {
        make_room(&mut part, Tagged(&model).size_bytes());
        part.models.push(model);
    }
    for namespace in catalog.namespaces().filter(|_| protocol >= EDGE_PROTOCOL_5) {
        make_room(&mut part, Tagged(namespace).size_bytes());
        part.namespaces.push(namespace.clone());
    }
    parts.push(ApiRoutes {
        is_last: true,
        ..part
    });
    parts
        .into_iter()
        .map(Tagged)
        .map(NodeMessage::ApiRoutes)
        .collect()
}
