//! The calls that one edge makes to another through a node, and their answers.
//!
//! A reservation exists only at the edge that made it. An edge that is asked about another one's
//! reservation sends the call to a node, which passes it on and remembers nothing. Any message may be
//! lost, so the asking edge repeats the call, and the other edge carries it out only once.

use crate::base::ids::{SessionId, Units};
use crate::model::account::{Environment, Name};
use crate::protocol::inquiry::{Finding, Inquiry};
use serde::{Deserialize, Serialize};

/// The most bytes in one encoded [`Relayed`]. This is twice the largest body of the HTTP API.
pub const RELAYED_BYTES_MAX: usize = 32 * 1024;

/// A message between two edges.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relayed {
    /// The session of the other edge. On the way to a node this is the recipient, and on the way
    /// from a node it is the sender.
    pub peer: SessionId,
    /// A random number that the asking edge has given to the call. The answer repeats it.
    pub call: u64,
    /// The call or its answer.
    pub body: RelayBody,
}

/// What a [`Relayed`] carries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RelayBody {
    /// A call about a reservation that an application has made.
    Reservation {
        /// The random half of the reservation's id.
        number: u64,
        /// What to do with it.
        action: ReservationAction,
    },
    /// The end of a request that a gateway such as Envoy has passed on.
    Ticket(TicketReport),
    /// The answer to one of the calls above.
    Answer(RelayAnswer),
    /// A question of the node itself.
    Inquiry(Inquiry),
    /// The answer to such a question.
    Finding(Finding),
}

/// What an application wants done with a reservation.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReservationAction {
    /// End it with its real costs. Other meters count as they were reserved.
    Settle {
        /// The cost on `requests`, which must not be more than was reserved.
        cost: Option<Units>,
        /// Costs by meter, which may be more than was reserved.
        costs: Vec<(String, Units)>,
    },
    /// End it without counting anything.
    Release,
    /// Give it more time, more units, or both.
    Extend {
        /// Its new lifetime, counted from now.
        ttl_ms: Option<u64>,
        /// The units to hold in addition, by meter.
        costs: Vec<(String, Units)>,
        /// Identifies this extension. A second one with the same key adds no units.
        key: Option<u64>,
    },
}

/// What a gateway has told an edge about the end of a request that another edge admitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TicketReport {
    /// The request's ticket and what was measured, by the names that the gateway gives them.
    pub entries: Vec<(String, String)>,
    /// How long ago the gateway said so, in ms.
    pub waited_ms: u64,
}

/// The result of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RelayAnswer {
    /// The action was carried out.
    Done {
        /// The environment of the reservation's caller.
        environment: Environment,
        /// The units that were counted, or after an extension those that are held.
        costs: Vec<(Name, Units)>,
    },
    /// The extension was refused, and the reservation is as it was.
    NotExtended {
        /// The environment of the reservation's caller.
        environment: Environment,
        /// The units that are held.
        costs: Vec<(Name, Units)>,
        /// The reason, as the HTTP API spells it.
        reason: String,
        /// The quota that has too little left, if that is the reason.
        refused_by: Option<Name>,
    },
    /// The `cost` of a settlement is more than was reserved. Nothing has changed.
    Above {
        /// The `cost`.
        found: Units,
        /// The units that are reserved on `requests`.
        reserved: Units,
    },
    /// The costs name an unknown meter or exceed a bound, as this text says. Nothing has changed.
    InvalidCosts(String),
    /// The reservation is not open, or its edge has ended.
    Unknown,
    /// The [`TicketReport`] has reached its edge.
    Delivered,
}
