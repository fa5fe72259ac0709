//! A proxy that drops one request or reply on demand and closes the connection.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use zabra_testkit::{Direction, Proxy, Verdict};

/// A proxy that forwards everything until it is asked to drop a message.
pub(crate) struct LossyProxy {
    proxy: Proxy,
    losses: Arc<Mutex<Losses>>,
}

#[derive(Default)]
struct Losses {
    /// The direction (request or reply) of the next message to drop, if any. The proxy closes the connection
    /// when it drops the message.
    next: Option<Direction>,
    count: u32,
}

impl Losses {
    fn verdict(&mut self, direction: Direction) -> Verdict {
        if self.next.take_if(|next| *next == direction).is_none() {
            return Verdict::Forward;
        }
        self.count += 1;
        Verdict::Cut
    }
}

impl LossyProxy {
    pub(crate) fn to(server: SocketAddr) -> Self {
        let losses = Arc::<Mutex<Losses>>::default();
        let shared = Arc::clone(&losses);
        let new_hook = move || {
            let losses = Arc::clone(&shared);
            move |direction, _: &[u8]| losses.lock().unwrap().verdict(direction)
        };
        Self { proxy: Proxy::to(server).hook(new_hook).start().unwrap(), losses }
    }

    pub(crate) fn connect_string(&self) -> String {
        self.proxy.addr().to_string()
    }

    /// Drops the next reply. The server will have executed the request.
    pub(crate) fn drop_next_reply(&self) {
        self.losses.lock().unwrap().next = Some(Direction::ToClient);
    }

    /// Drops the next request.
    pub(crate) fn drop_next_request(&self) {
        self.losses.lock().unwrap().next = Some(Direction::ToServer);
    }

    /// Returns the number of messages dropped so far.
    pub(crate) fn dropped_count(&self) -> u32 {
        self.losses.lock().unwrap().count
    }
}
