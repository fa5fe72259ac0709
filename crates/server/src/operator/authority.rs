//! The rule that decides who administers a server, for the admin commands, the four-letter words, the reload socket
//! and the console.
//!
//! | Caller | [`ListPaths`] | [`Download`] | [`Operate`] | [`Restore`], [`ManageNamespaces`] |
//! |---|---|---|---|---|
//! | The super user | yes | yes | yes | yes |
//! | A local process of root or of the server's user | yes | yes | yes | yes |
//! | An identity in `admin.backupIdentities` | | yes | | |
//! | The console's user `admin`, in the console | yes | | yes | |
//! | Any caller that could list every znode as a client | yes | | | |
//!
//! Only the configuration and the operating system grant these rights. A name in the ACL of `/` proves nothing, because
//! the first client to ask can put it there.
//!
//! Code that needs a right takes a [`Permit`], which only this module can create.

use std::fmt;
use std::marker::PhantomData;
use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use zabra_admin_api::peers::Operator;
use zabra_config::{ClientAuth, Config, FourLetterWords};
use zabra_net::Peer;
use zabra_node::acl;
use zabra_system::socket_owner;
use zabra_tree::NodeAcl;
use zabra_types::{AuthSchemes, Identity, Perms};

use crate::state::Core;
use crate::state::database::Database;
use crate::state::settings::Rules;

/// The user whose password is `admin.consolePassword`.
pub const CONSOLE_USER: &str = "admin";

/// Bounds the threads that scan the ACLs or the kernel's sockets, because any caller can ask for such a scan.
static SCANS: Semaphore = Semaphore::const_new(2);

/// A right that no ACL grants.
pub trait Right: Send + Sync + 'static {
    /// The callers that have the right, apart from the super user and the server's owner.
    const ALSO: &[Grantee];
    /// The reason why a request needs the right.
    const BECAUSE: &str;
}

/// A kind of caller that has only some rights.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grantee {
    /// An identity in `admin.backupIdentities`.
    BackupIdentity,
    /// The console's user `admin`.
    ConsoleUser,
    /// A caller that could list every znode through a client port.
    UnrestrictedReader,
}

/// The right to see the paths of ephemeral, watched and busy znodes, whatever the ACLs of their parents and their
/// namespaces. It shows no data.
#[derive(Clone, Copy, Debug)]
pub enum ListPaths {}

impl Right for ListPaths {
    const ALSO: &[Grantee] = &[Grantee::ConsoleUser, Grantee::UnrestrictedReader];
    const BECAUSE: &str = "this lists the paths of all clients' znodes, and the server protects some znodes from you or \
                           restricts its clients";
}

/// The right to copy all data.
#[derive(Clone, Copy, Debug)]
pub enum Download {}

impl Right for Download {
    const ALSO: &[Grantee] = &[Grantee::BackupIdentity];
    const BECAUSE: &str = "a backup contains all znodes, whatever their ACLs";
}

/// The right to act on clients and the leader, and to reload the configuration.
#[derive(Clone, Copy, Debug)]
pub enum Operate {}

impl Right for Operate {
    const ALSO: &[Grantee] = &[Grantee::ConsoleUser];
    const BECAUSE: &str = "this affects the whole server";
}

/// The right to replace all data, or to give up a part of it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Restore {}

impl Right for Restore {
    const ALSO: &[Grantee] = &[];
    const BECAUSE: &str = "this replaces or gives up data, whatever its ACLs";
}

/// The right to create, change, delete and list namespaces.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ManageNamespaces {}

impl Right for ManageNamespaces {
    const ALSO: &[Grantee] = &[];
    const BECAUSE: &str = "namespaces decide which clients may use which znodes";
}

/// Proof that the caller has the right `R`.
#[derive(Clone, Debug)]
pub struct Permit<R>(PhantomData<R>);

impl Permit<ListPaths> {
    /// Grants a four-letter word that `4lw.commands.whitelist` names. `*` does not count, because operators write it
    /// for their monitoring, without knowing all words. The word must still leave out the namespaces that its
    /// caller may not enter.
    pub(crate) fn of_whitelist(config: &Config, word: &str) -> Option<Self> {
        let words = &config.four_letter_words;
        matches!(words, FourLetterWords::Listed(words) if words.contains(word)).then_some(Self(PhantomData))
    }
}

impl Permit<ManageNamespaces> {
    /// Grants a member's part of an admin command. The member that received it has applied this rule to its caller.
    pub(super) fn of_forwarded() -> Self {
        Self(PhantomData)
    }
}

impl<R: Right> Permit<R> {
    /// Grants a console's query. That console has applied this rule to its user, and members trust each other.
    pub(super) fn of_member() -> Self {
        const {
            assert!(
                matches!(R::ALSO, [Grantee::ConsoleUser, ..]),
                "members forward only the requests of the console's user"
            );
        }
        Self(PhantomData)
    }
}

/// The reason for a refusal, and the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial(String);

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The interface that a request has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Entrance {
    AdminCommand,
    Console,
    /// A request on a client port is never local. These ports are often behind a TCP proxy, which cannot mark the
    /// requests that it forwards.
    ClientPort,
}

/// The facts about the sender of a request.
#[derive(Clone, Debug)]
pub struct Requester {
    pub(super) entrance: Entrance,
    pub(super) identities: Vec<Identity>,
    /// The source address of the connection.
    pub(super) source: IpAddr,
    /// The connection, if the request came from this machine, was addressed to it, and passed through no proxy.
    pub(super) local: Option<Peer>,
    /// The sender, as the audit log shows it.
    pub(super) operator: Operator,
}

impl Requester {
    /// Returns the sender, as the audit log shows it.
    pub fn operator(&self) -> &Operator {
        &self.operator
    }

    /// Returns whether the request came from this machine, was addressed to it, and passed through no proxy.
    pub fn is_local(&self) -> bool {
        self.local.is_some()
    }

    /// Returns whether the sender has logged in as the super user or, in the console, as [`CONSOLE_USER`].
    pub(super) fn is_verified(&self, core: &Core) -> bool {
        self.is_super() || self.is_console_user(core)
    }

    /// Returns whether the sender has logged in as a backup identity. An address is no login.
    pub(super) fn has_backup_login(&self, core: &Core) -> bool {
        self.identities.iter().any(|identity| identity.scheme != "ip" && is_backup_identity(core, identity))
    }

    /// Decides whether the sender has the right `R`. The rights that a login gives need no waiting.
    pub(super) async fn permit<R: Right>(&self, core: &Arc<Core>) -> Result<Permit<R>, Denial> {
        if self.is_granted_by_configuration::<R>(core) {
            return Ok(Permit(PhantomData));
        }
        if self.local.is_none() && !R::ALSO.contains(&Grantee::UnrestrictedReader) {
            return Err(self.denial::<R>(core));
        }
        let (turn, requester, shared) = (SCANS.acquire().await, self.clone(), Arc::clone(core));
        // The thread keeps the turn, because it continues if the client disconnects.
        let decided = spawn_blocking(move || {
            let _turn = turn;
            requester.permit_blocking(&shared)
        });
        decided.await.unwrap_or_else(|_| Err(self.denial::<R>(core)))
    }

    /// Like [`Self::permit`], for a thread that may block.
    pub(super) fn permit_blocking<R: Right>(&self, core: &Core) -> Result<Permit<R>, Denial> {
        let is_granted = self.is_granted_by_configuration::<R>(core)
            || R::ALSO.contains(&Grantee::UnrestrictedReader) && self.is_unrestricted_reader(core)
            || self.is_local_owner(core);
        if is_granted { Ok(Permit(PhantomData)) } else { Err(self.denial::<R>(core)) }
    }

    fn is_granted_by_configuration<R: Right>(&self, core: &Core) -> bool {
        self.is_super()
            || R::ALSO.contains(&Grantee::ConsoleUser) && self.is_console_user(core)
            || R::ALSO.contains(&Grantee::BackupIdentity)
                && self.identities.iter().any(|identity| is_backup_identity(core, identity))
    }

    fn is_super(&self) -> bool {
        self.identities.iter().any(Identity::is_super)
    }

    fn is_console_user(&self, core: &Core) -> bool {
        let password = core.config.admin.console_password.as_ref();
        password.filter(|_| self.entrance == Entrance::Console).is_some_and(|password| {
            // Hashes are compared, so the time of the comparison reveals nothing about the password.
            let login = format!("{CONSOLE_USER}:{}", password.expose());
            let id = core.config.access.digest.algorithm.identity(&login);
            self.identities.contains(&Identity::new("digest", &id))
        })
    }

    /// The socket's user is not enough, because a proxy or a sidecar can run as root or as the server's user. An operator
    /// shuts out the rest of them by protecting `/`.
    fn is_local_owner(&self, core: &Core) -> bool {
        const ALL: [Perms; 5] = [Perms::READ, Perms::WRITE, Perms::CREATE, Perms::DELETE, Perms::ADMIN];
        self.local.as_ref().is_some_and(|peer| {
            ALL.into_iter().all(|want| root_grants(&core.rules, &core.db, want, &self.identities))
                && peer.user().is_some_and(is_owner)
        })
    }

    fn is_unrestricted_reader(&self, core: &Core) -> bool {
        let enters_all_namespaces = || {
            // A placeholder has no namespaces.
            let namespaces =
                Some(core.db.tree.read()).filter(|it| !it.is_placeholder()).map(|it| it.namespaces().clone());
            namespaces.is_some_and(|all| {
                core.rules.visitor(&all, &self.identities).hidden_below("/").next().is_none()
            })
        };
        could_read_as_client(core, self.source, || {
            enters_all_namespaces()
                && !core.db.has_client_acl(|list| !grants(&core.rules, list, Perms::READ, &self.identities))
        })
    }

    fn denial<R: Right>(&self, core: &Core) -> Denial {
        let mut text = format!("Not authorized: {}. Log in as the super user", R::BECAUSE);
        if R::ALSO.contains(&Grantee::BackupIdentity) {
            text.push_str(" or as one of admin.backupIdentities");
        }
        if R::ALSO.contains(&Grantee::ConsoleUser) && self.entrance == Entrance::Console {
            text.push_str(" or as admin with admin.consolePassword");
        }
        text.push_str(match core.endpoints.is_admin_on_loopback() {
            _ if self.is_local() => {
                ". Root and the server's user need only a login with all permissions on /"
            }
            Some(true) => ", or use the admin port at localhost as root or the server's user",
            Some(false) => ". Even root needs a login, because admin.serverAddress excludes loopback",
            None => "",
        });
        Denial(text)
    }
}

/// Returns whether `uid` is root or the server's own user, who can both read and replace the server's files.
pub fn is_owner(uid: u32) -> bool {
    (uid == 0 || uid == socket_owner::own_user()) && !socket_owner::is_ambiguous(uid)
}

fn is_backup_identity(core: &Core, have: &Identity) -> bool {
    core.live.config().admin.backup_identities.iter().any(|listed| {
        // The other schemes match more than the name in an ACL, such as every SASL user for `letAnySaslUserDoX`.
        listed == have
            || listed.scheme == "ip"
                && have.scheme == "ip"
                && core.rules.schemes.matches("ip", &have.id, &listed.id)
    })
}

/// Returns whether any client at `source` could list the top-level znodes.
pub(super) fn is_root_readable(core: &Core, source: IpAddr) -> bool {
    could_read_as_client(core, source, || root_grants(&core.rules, &core.db, Perms::READ, &[]))
}

/// Returns whether a client port would admit a client at `source` without a login, and the ACLs let it read.
fn could_read_as_client(core: &Core, source: IpAddr, acls_allow: impl FnOnce() -> bool) -> bool {
    let ports = [core.endpoints.client_address(), core.endpoints.secure_client_address()];
    let reaches_a_client_port =
        source.to_canonical().is_loopback() || ports.iter().flatten().any(|port| !port.ip().is_loopback());
    // While the tree is being replaced, its ACLs are unknown.
    let is_unknown = || core.db.tree.read().is_placeholder();
    reaches_a_client_port
        && !enforces_authentication(&core.live.config(), ports[0].is_some())
        && !is_unknown()
        && acls_allow()
        && !is_unknown()
}

fn root_grants(rules: &Rules, db: &Database, want: Perms, who: &[Identity]) -> bool {
    db.tree.read().get("/").is_some_and(|root| grants(rules, root.acl(), want, who))
}

fn grants(rules: &Rules, list: NodeAcl<'_>, want: Perms, who: &[Identity]) -> bool {
    acl::check(list, want, who, &rules.schemes, rules.options.skip_acl)
}

/// Returns whether clients need a login or a certificate.
pub(super) fn enforces_authentication(config: &Config, has_plain_port: bool) -> bool {
    config.access.enforced.is_some() || needs_certificates(config, has_plain_port)
}

/// Returns whether no client port accepts a client without a certificate.
pub(super) fn needs_certificates(config: &Config, has_plain_port: bool) -> bool {
    let tls_port_is_open =
        config.listen.secure_client.is_some() && config.client_tls.client_auth != ClientAuth::Need;
    !has_plain_port && !tls_port_is_open
}
