//! The consoles of VMs: the serial port, its log, and the screen.
//!
//! ```text
//! corral attach, vnc, log ── WebSocket ──► any API server ── TLS ──► the VM's host ──► libvirt
//!        `connection`                        `proxy`              `channel`
//! ```

pub(crate) mod attach;
pub(crate) mod channel;
mod connection;
pub(crate) mod log;
pub(crate) mod proxy;
mod rfb;
pub(crate) mod vnc;
mod websocket;
