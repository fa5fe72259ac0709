//! The commands for the consoles of VMs: the serial port, its log, and the screen. They open a WebSocket to any API
//! server, which relays it to the VM's host.

pub(crate) mod attach;
mod connection;
pub(crate) mod log;
mod rfb;
mod serial_log;
mod terminal;
pub(crate) mod vnc;
