//! Serves each isolated network or tier whose gateway runs on this host, from a socket in the gateway's namespace.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use corral_model::NetworkId;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use super::claim::Claim;
use super::server::{ProblemLog, Server, listen};
use crate::network::desired::view::View;
use crate::network::kernel::names::Names;
use crate::network::kernel::{program, socket};

/// The interval between checks of whether a gateway's namespace has been created or replaced.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

const RETRY_DELAY: Duration = Duration::from_secs(5);

pub(super) async fn run(server: &Arc<Server>, names: &Names, mut views: watch::Receiver<Option<View>>) {
    let (mut tasks, mut running) = (JoinSet::new(), BTreeMap::<NetworkId, AbortHandle>::new());
    loop {
        let routers = views.borrow_and_update().as_ref().map_or_default(routers);
        running.iter().filter(|(id, _)| !routers.contains_key(id)).for_each(|(_, task)| task.abort());
        running.retain(|id, _| routers.contains_key(id));
        while tasks.try_join_next().is_some() {}
        for (id, (gateway, router)) in routers {
            let start = || {
                tasks.spawn(serve(Arc::clone(server), (id, router), names.gateway(gateway), views.clone()))
            };
            running.entry(id).or_insert_with(start);
        }
        if views.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the networks that this host routes, each with the record of its gateway and the router's address.
fn routers(view: &View) -> BTreeMap<NetworkId, (NetworkId, Ipv4Addr)> {
    let isolated = view.served().filter(|&id| id != NetworkId::default_of(view.zone));
    let router = |id| Some((id, (view.gateway_network(id), view.networks.get(&id)?.spec.as_ref()?.router)));
    isolated.filter_map(router).collect()
}

async fn serve(
    server: Arc<Server>,
    (network, router): (NetworkId, Ipv4Addr),
    namespace: String,
    views: watch::Receiver<Option<View>>,
) {
    let mut log = ProblemLog::new(network);
    loop {
        let identity = program::namespace_identity(&namespace);
        let replaced = async {
            while program::namespace_identity(&namespace) == identity {
                sleep(CHECK_INTERVAL).await;
            }
        };
        if identity.is_none() {
            replaced.await;
            continue;
        }
        match socket::open_in(&namespace).await.and_then(|socket| listen(socket, router)) {
            Ok(listener) => {
                log.update(None);
                let identify = |lease| Claim::in_view(views.borrow().as_ref()?, network, lease);
                tokio::select! {
                    () = replaced => {}
                    never = server.serve(listener, identify) => match never {},
                }
            }
            Err(_) if program::namespace_identity(&namespace) != identity => {}
            Err(error) => {
                log.update(Some(error.to_string()));
                sleep(RETRY_DELAY).await;
            }
        }
    }
}
