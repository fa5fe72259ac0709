//! The numbers of libvirt's RPC procedures. libvirt never changes them, so this client also works with newer
//! daemons.

pub(crate) const OPEN: i32 = 1;
pub(crate) const GET_VERSION: i32 = 4;
pub(crate) const NODE_GET_INFO: i32 = 6;
pub(crate) const DOMAIN_ATTACH_DEVICE: i32 = 8;
pub(crate) const DOMAIN_CREATE_XML: i32 = 10;
pub(crate) const DOMAIN_DESTROY: i32 = 12;
pub(crate) const DOMAIN_DETACH_DEVICE: i32 = 13;
pub(crate) const DOMAIN_GET_XML_DESC: i32 = 14;
pub(crate) const DOMAIN_LOOKUP_BY_UUID: i32 = 24;
pub(crate) const DOMAIN_RESUME: i32 = 28;
pub(crate) const DOMAIN_SHUTDOWN: i32 = 33;
pub(crate) const NETWORK_CREATE_XML: i32 = 40;
pub(crate) const NETWORK_DESTROY: i32 = 42;
pub(crate) const NETWORK_GET_XML_DESC: i32 = 43;
pub(crate) const NETWORK_LOOKUP_BY_NAME: i32 = 46;
pub(crate) const SUPPORTS_FEATURE: i32 = 60;
pub(crate) const AUTH_LIST: i32 = 66;
pub(crate) const AUTH_POLKIT: i32 = 70;
pub(crate) const DOMAIN_EVENTS_REGISTER: i32 = 105;
pub(crate) const DOMAIN_EVENT_LIFECYCLE: i32 = 107;
pub(crate) const NETWORK_IS_ACTIVE: i32 = 152;
pub(crate) const NETWORK_IS_PERSISTENT: i32 = 153;
pub(crate) const DOMAIN_ABORT_JOB: i32 = 164;
pub(crate) const NWFILTER_DEFINE_XML: i32 = 180;
pub(crate) const DOMAIN_GET_STATE: i32 = 212;
pub(crate) const LIST_ALL_DOMAINS: i32 = 273;
pub(crate) const NETWORK_UPDATE: i32 = 291;
pub(crate) const MIGRATE_BEGIN: i32 = 302;
pub(crate) const MIGRATE_PREPARE: i32 = 303;
pub(crate) const MIGRATE_PERFORM: i32 = 305;
pub(crate) const MIGRATE_FINISH: i32 = 306;
pub(crate) const MIGRATE_CONFIRM: i32 = 307;
pub(crate) const GET_ALL_DOMAIN_STATS: i32 = 344;
