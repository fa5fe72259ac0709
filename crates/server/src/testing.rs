//! Helpers shared by this crate's unit tests.

use std::sync::Arc;

use zabra_config::{Config, Ensemble, Members, Mode};
use zabra_net::sasl::Logins;
use zabra_net::transport::PortSecurity;
use zabra_node::{Serving, SessionTracker};
use zabra_proto::{AclList, CreateTxn, Txn, TxnHeader, TxnType};
use zabra_storage::{FaultDisk, TrackedDisk};
use zabra_system::Clock;
use zabra_tree::Tree;
use zabra_types::{ServerId, SessionId, WallTime, Xid, Zxid};

use crate::options;
use crate::state::conns::Flusher;
use crate::state::serving::ServingState;
use crate::state::{Core, CoreParts};

/// Creates an ensemble member. Server numbers start at 1.
pub(crate) fn server(number: i64, edit: impl FnOnce(&mut Config)) -> Arc<Core> {
    let mode = Mode::Ensemble(Box::new(Ensemble {
        id: ServerId::new(number),
        init_limit_ticks: 10,
        sync_limit_ticks: 5,
        connect_limit_ticks: None,
        members: Members::default(),
        proposed_members: None,
        dynamic_file: None,
    }));
    let mut config = Config { mode, ..Config::default() };
    edit(&mut config);
    let clock = Clock::start();
    let sessions = SessionTracker::new(ServerId::new(number), 7, config.sessions.tick_time)
        .with_local_sessions(config.sessions.local_enabled);
    let tree = Tree::new(options::tree(&config));
    let (options, now) = (options::serving(&config), clock.now());
    let serving = match config.mode {
        Mode::Ensemble(_) => Serving::member(options, sessions, now),
        Mode::Standalone => Serving::standalone(options, sessions, &tree, now),
    };
    let serving_state = ServingState { serving, member: None };
    let (waker, _) = Flusher::new();
    let disk = Arc::new(TrackedDisk::new(Arc::new(FaultDisk::new())));
    let unusable_snapshots = Vec::new();
    let parts = CoreParts {
        clock,
        disk,
        flusher: waker,
        serving_state,
        tree,
        unusable_snapshots,
        ensemble: None,
        logins: Logins::default(),
        security: PortSecurity::default(),
    };
    Arc::new(Core::new(config, parts))
}

/// Applies a transaction that creates a znode with an open ACL.
pub(crate) fn create_node(tree: &mut Tree, path: &str, data: &[u8]) {
    let create = CreateTxn {
        path: path.into(),
        data: Some(data),
        acl: AclList::OPEN,
        ephemeral: false,
        parent_cversion: -1,
    };
    let header = TxnHeader {
        session: SessionId::NONE,
        cxid: Xid::from_raw(1),
        zxid: Zxid::from_raw(tree.last_zxid().raw() + 1),
        time: WallTime::from_millis(0),
        kind: TxnType::Create.code(),
    };
    tree.apply(&header, &Txn::Create(create), &mut ());
}
