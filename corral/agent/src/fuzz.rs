//! The entry points of the fuzz targets for NBD, domain XML, UEFI firmware, log cursors, the output of network tools
//! and files in `/proc`.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use corral_model::{MAX_DEVICE, VmId};

use crate::libvirt::xml;
use crate::network;
use crate::shared::{firmware, serial_log};
use crate::storage::backends::local::nvram::Image;
use crate::storage::backends::storage_host::nbd::NbdReader;

/// Reads from an NBD server that sends `bytes`. Panics if the client returns data that the server did not send
/// in a successful reply to the request.
pub fn fuzz_nbd(bytes: &[u8]) {
    check_nbd(bytes);
}

/// Returns whether the client returned data.
fn check_nbd(bytes: &[u8]) -> bool {
    let stream = tokio::io::join(bytes, tokio::io::sink());
    let read = pin!(async { NbdReader::open(stream, "name").await?.read(8, 4).await });
    let Poll::Ready(result) = read.poll(&mut Context::from_waker(Waker::noop())) else {
        unreachable!("a stream in memory never blocks")
    };
    let Ok(data) = result else { return false };
    assert_eq!(&bytes[..16], b"NBDMAGICIHAVEOPT");
    // The reply's magic number, no error, and the request's cookie.
    assert_eq!(bytes[28..44], [0x67, 0x44, 0x66, 0x98, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 8]);
    assert_eq!(bytes[44..48], data);
    true
}

/// Reads the disks in a domain's XML. Panics if a listed disk cannot be looked up by its ID and device number.
pub fn fuzz_domain_xml(bytes: &[u8]) {
    check_domain_xml(bytes);
}

/// Returns the number of disks.
fn check_domain_xml(bytes: &[u8]) -> usize {
    let (text, vm) = (&*String::from_utf8_lossy(bytes), VmId::from_bytes([1; 16]));
    let disks = xml::domain_disks(text, vm).unwrap_or_default();
    // Each look-up parses the whole document again.
    for disk in disks.iter().take(4) {
        assert!(disk.device <= MAX_DEVICE, "{disk:?}");
        assert!(matches!(xml::attached_disk(text, vm, disk.id), Ok(Some(_))), "{disk:?}");
        assert!(matches!(xml::copy_state(text, vm, disk.device), Ok(Some(_))), "{disk:?}");
    }
    disks.len()
}

/// Reads `bytes` as a firmware descriptor and as saved UEFI variables. Panics if a firmware has a relative path, or if
/// accepted variables do not survive being saved again.
pub fn fuzz_uefi(bytes: &[u8]) {
    check_uefi(bytes);
}

/// Returns whether a parser accepted `bytes`.
fn check_uefi(bytes: &[u8]) -> bool {
    let (firmware, image) = (firmware::parse_descriptor(bytes), Image::unpack(bytes));
    assert!(firmware.iter().all(|it| it.code.is_absolute() && it.template.is_absolute()));
    assert_eq!(image.as_ref().and_then(|image| Image::unpack(&image.pack())), image);
    firmware.is_some() || image.is_some()
}

/// Reads `bytes` as the cursor of `corral log --follow` and the starts of a serial log.
pub fn fuzz_log_cursor(bytes: &[u8]) {
    serial_log::check_cursor(bytes);
}

/// Runs all parsers of the output of `ip`, `bridge`, `nft` and HAProxy on `bytes`.
pub fn fuzz_network_output(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    network::fuzz::check_output(&text);
}

/// Reads `text` as `/proc/cpuinfo`, `/proc/self/uid_map` and `/etc/subuid`.
///
/// # Panics
/// A parser reports something that is not in `text`.
#[cfg(feature = "testing")]
pub fn fuzz_proc_files(text: &str) {
    let signature = crate::compute::cpu_signature(text);
    let labels = ["family", "model", "stepping", "microcode", "unknown"];
    assert!(signature.split_whitespace().all(|word| labels.contains(&word) || text.contains(word)));
    assert!(!signature.contains('\n'), "{signature:?}");
    let starts_at_zero = text.split_whitespace().any(|word| word.parse() == Ok(0_u64));
    let has_ranges = text.split_whitespace().any(|word| word.parse::<u64>().is_ok());
    assert!(!crate::storage::is_mapped(text, 0) || starts_at_zero || !has_ranges);
    // A damaged line must not hide the range on a later line.
    let listed = format!("{text}\nada:100000:65536\n");
    let holder = crate::confinement::ids::delegate(&listed, 100_000).expect("the last line has the id");
    assert!(listed.contains(&format!("{holder}:")) && !holder.contains([':', '\n']), "{holder:?}");
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::{Index, select};
    use proptest::test_runner::RngSeed;

    use super::*;

    const NBD: &[u8] = include_bytes!("../tests/fixtures/nbd/read");
    const DOMAIN: &[u8] = include_bytes!("../tests/fixtures/domain_xml/disks.xml");
    const CURSOR: &[u8] = include_bytes!("../tests/fixtures/log_cursor/restarted.json");
    const UEFI: &[&[u8]] = &[
        include_bytes!("../tests/fixtures/uefi/descriptor.json"),
        include_bytes!("../tests/fixtures/uefi/image"),
    ];
    const OUTPUTS: &[&[u8]] = &[
        include_bytes!("../tests/fixtures/network_output/bridge-fdb"),
        include_bytes!("../tests/fixtures/network_output/haproxy-stat"),
        include_bytes!("../tests/fixtures/network_output/ip-address"),
        include_bytes!("../tests/fixtures/network_output/ip-link"),
        include_bytes!("../tests/fixtures/network_output/ip-neigh"),
        include_bytes!("../tests/fixtures/network_output/ip-rule"),
        include_bytes!("../tests/fixtures/network_output/nft-set"),
    ];

    /// Returns `sample` with a few short pieces replaced, and sometimes without its end.
    fn damaged(sample: &'static [u8]) -> impl Strategy<Value = Vec<u8>> {
        let byte = prop_oneof![any::<u8>(), select(&b"0123456789 \n.,:'\"<>&@/{}[]"[..])];
        let edit = (any::<Index>(), 0..4_usize, prop::collection::vec(byte, 0..4));
        (prop::collection::vec(edit, 0..4), prop::option::weighted(0.2, any::<Index>())).prop_map(
            move |(edits, end)| {
                let mut bytes = sample.to_vec();
                for (at, removed, inserted) in edits {
                    let at = at.index(bytes.len());
                    bytes.splice(at..bytes.len().min(at + removed), inserted);
                }
                bytes.truncate(end.map_or(usize::MAX, |end| end.index(bytes.len())));
                bytes
            },
        )
    }

    #[test]
    fn every_sample_is_accepted_by_its_parser() {
        assert!(check_nbd(NBD) && serial_log::check_cursor(CURSOR));
        assert!(UEFI.iter().all(|sample| check_uefi(sample)));
        assert_eq!(check_domain_xml(DOMAIN), 3);
        for output in OUTPUTS.iter().map(|bytes| String::from_utf8_lossy(bytes)) {
            assert!(network::fuzz::check_output(&output), "{output}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn nbd_client_returns_only_the_data_of_a_successful_reply(bytes in damaged(NBD)) {
            fuzz_nbd(&bytes);
        }

        #[test]
        fn disks_of_damaged_domain_xml_can_be_looked_up(bytes in damaged(DOMAIN)) {
            prop_assert!(check_domain_xml(&bytes) <= 3);
        }

        #[test]
        fn damaged_firmware_descriptor_or_variables_cause_no_panic(bytes in select(UEFI).prop_flat_map(damaged)) {
            fuzz_uefi(&bytes);
        }

        #[test]
        fn damaged_log_cursor_causes_no_panic(bytes in damaged(CURSOR)) {
            fuzz_log_cursor(&bytes);
        }

        #[test]
        fn damaged_output_of_network_tools_causes_no_panic(bytes in select(OUTPUTS).prop_flat_map(damaged)) {
            fuzz_network_output(&bytes);
        }
    }
}
