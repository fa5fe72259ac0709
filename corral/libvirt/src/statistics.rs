//! Resource usage statistics of domains.

use std::collections::BTreeMap;

use crate::Error;
use crate::connection::Connection;
use crate::domain::{Domain, decode_domain};
use crate::procedure_ids;
use crate::xdr::{Decoder, Encoder};

/// The statistics groups to request: libvirt's `VIR_DOMAIN_STATS_*` flags `CPU_TOTAL`, `BALLOON`, `VCPU`,
/// `INTERFACE` and `BLOCK`.
const GROUPS: u32 = 2 | 4 | 8 | 16 | 32;
/// libvirt's `VIR_CONNECT_GET_ALL_DOMAINS_STATS_*` flags `ACTIVE` and `NOWAIT`. They request statistics only
/// for running domains, and without waiting for domains that are busy.
const FLAGS: u32 = 1 | 1 << 29;

/// The statistics of one domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Statistics {
    /// The domain that these statistics describe.
    pub domain: Domain,
    /// The unsigned counters, keyed by the names that `virsh domstats` prints, such as `net.0.rx.bytes`.
    pub counts: BTreeMap<String, u64>,
    /// The text values, such as `block.0.name`.
    pub texts: BTreeMap<String, String>,
}

impl Statistics {
    /// Sums a counter over all devices of a kind, such as `rx.bytes` over all `net` devices.
    pub fn total(&self, kind: &str, count: &str) -> u64 {
        let is_it = |name: &str| {
            let mut parts = name.splitn(3, '.');
            parts.next() == Some(kind) && parts.nth(1) == Some(count)
        };
        self.counts
            .iter()
            .filter(|(name, _)| is_it(name))
            .fold(0, |sum, (_, value)| sum.saturating_add(*value))
    }
}

impl Connection {
    /// Returns the CPU, memory, network and disk statistics of every running domain.
    ///
    /// # Errors
    /// Fails if the daemon rejects the call or the connection breaks.
    pub async fn statistics(&self) -> Result<Vec<Statistics>, Error> {
        // An empty list of domains means all.
        let arguments = Encoder::default().uint(0).uint(GROUPS).uint(FLAGS);
        Decoder::new(&self.call(procedure_ids::GET_ALL_DOMAIN_STATS, arguments).await?).list(statistics)
    }
}

fn statistics(from: &mut Decoder<'_>) -> Result<Statistics, Error> {
    let domain = decode_domain(from)?;
    let (mut counts, mut texts) = (BTreeMap::new(), BTreeMap::new());
    for (name, value) in from.list(|from| Ok((from.string()?, typed(from)?)))? {
        match value {
            Typed::Unsigned(count) => drop(counts.insert(name, count)),
            Typed::Text(text) => drop(texts.insert(name, text)),
            Typed::Other => {}
        }
    }
    Ok(Statistics { domain, counts, texts })
}

/// The value of a libvirt typed parameter.
enum Typed {
    Unsigned(u64),
    Text(String),
    Other,
}

/// Decodes a typed parameter, and returns `None` unless the value is an unsigned integer.
pub(crate) fn unsigned(from: &mut Decoder<'_>) -> Result<Option<u64>, Error> {
    Ok(if let Typed::Unsigned(value) = typed(from)? { Some(value) } else { None })
}

/// Decodes a libvirt typed parameter: a `VIR_TYPED_PARAM_` type tag followed by the value.
fn typed(from: &mut Decoder<'_>) -> Result<Typed, Error> {
    match from.int()? {
        2 => from.uint().map(|value| Typed::Unsigned(value.into())),
        4 => from.hyper().map(Typed::Unsigned),
        7 => from.opaque().map(|bytes| Typed::Text(String::from_utf8_lossy(bytes).into_owned())),
        // Skip the other types: int (1), boolean (6), long long (3) and double (5).
        1 | 6 => from.int().map(|_| Typed::Other),
        3 | 5 => from.hyper().map(|_| Typed::Other),
        _ => Err(Error::MalformedReply("a typed parameter in libvirt's reply has an unknown type")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domain_statistics_sum_counters_and_tolerate_corrupt_input() {
        let record = Encoder::default().string("web").fixed(&[1; 16]).int(3).uint(4);
        let record = record
            .string("net.0.name")
            .int(7)
            .string("vnet0")
            .string("net.0.rx.bytes")
            .int(4)
            .uint(1)
            .uint(0);
        let bytes = record
            .string("net.1.rx.bytes")
            .int(2)
            .uint(5)
            .string("net.1.tx.bytes")
            .int(2)
            .uint(9)
            .into_bytes();
        assert_eq!(statistics(&mut Decoder::new(&bytes)).unwrap().total("net", "rx.bytes"), (1 << 32) + 5);
        assert_eq!(statistics(&mut Decoder::new(&bytes)).unwrap().texts["net.0.name"], "vnet0");
        for at in 0..bytes.len() {
            assert!(statistics(&mut Decoder::new(&bytes[..at])).is_err(), "{at}");
            let mut damaged = bytes.clone();
            for byte in 0..=u8::MAX {
                damaged[at] = byte;
                assert!(!statistics(&mut Decoder::new(&damaged)).is_ok_and(|read| read.counts.len() > 4));
            }
        }
    }
}
