//! A load generator and measurement tools for any server that speaks the ZooKeeper protocol.
//!
//! The load comes from one thread that implements the protocol directly and batches its work at each wake-up,
//! so that it is cheap compared with the server. [`Engine`] keeps a fixed number of requests in flight
//! (closed loop). [`paced`] sends at a fixed rate regardless of the server (open loop), so that a pause
//! affects every request that was due during it. [`drive`] and [`drive_paced`] run one measurement and return
//! a [`Row`].

mod engine;
mod floor;
mod link;
mod measure;
pub mod paced;
pub mod requests;
mod route;
mod row;
mod wire;
mod workload;

pub use engine::{Engine, LATENCY_MAX, RequestClass, Sample, StopCondition, Workload};
pub use floor::BaselineServer;
pub use link::Link;
pub use measure::{Process, busy, sync_time};
pub use route::{Login, Route};
pub use row::{
    Percentiles, Row, RunConfig, drive, drive_on, drive_paced, drive_with, label, micros, micros_exact,
};
pub use wire::{
    CONNECTED_LEN, Handshake, Template, connect, parse_connect_response, put_connect_request, put_request,
};
pub use workload::{Op, Queue, ROOT, WorkloadSpec, node, prepare, workload};
