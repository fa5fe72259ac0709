//! The serial port and the VNC server of a domain.

use std::fmt::Display;

use corral_model::ConsoleKind;

use super::element::{Element, element};

/// Returns a serial port that users reach through libvirt, and whose output is also appended to `log`.
pub(super) fn serial_port(log: impl Display) -> Element {
    element("serial")
        .attr("type", "pty")
        .child(element("log").attr("file", log).attr("append", "on"))
        .child(element("target").attr("port", 0))
}

/// Returns a VNC server without a listening socket, which only libvirt's clients can reach. No viewer can
/// disconnect the others.
pub(super) fn vnc_server() -> Element {
    element("graphics")
        .attr("type", "vnc")
        .attr("sharePolicy", "ignore")
        .child(element("listen").attr("type", "none"))
}

/// Replaces the serial port and the VNC server of an incoming domain with those of this host.
pub(super) fn replace(domain: &mut Element, log: &str) {
    for devices in domain.find_mut("devices") {
        // libvirt derives `console` from the serial port.
        devices.remove("console", |_| true);
        devices.remove("graphics", |_| true);
        if let Some(first) = devices.find_mut("serial").next() {
            *first = serial_port(log);
        }
        // libvirt would add a video card for the VNC server, and a running guest's hardware must not change.
        if devices.find("video").next().is_some() {
            devices.push(vnc_server());
        }
    }
}

/// Returns whether a domain has the device that a console needs.
pub(crate) fn has_console(description: &str, kind: ConsoleKind) -> bool {
    let has = |name, wanted| {
        Element::parse(description).is_some_and(|domain| {
            let mut found = domain.find("devices").flat_map(|devices| devices.find(name));
            found.any(|device| device.attribute("type") == Some(wanted))
        })
    };
    match kind {
        ConsoleKind::Vnc => has("graphics", "vnc"),
        ConsoleKind::Serial => has("serial", "pty"),
        ConsoleKind::Log | ConsoleKind::Ssh => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUNNING: &str = "<domain><devices><serial type='pty'><source path='/dev/pts/3'/><log file='/a'/></serial>\
        <console type='pty'><log file='/a'/></console><graphics type='vnc'/><video/></devices></domain>";

    fn consoles(xml: &str) -> [bool; 2] {
        [ConsoleKind::Serial, ConsoleKind::Vnc].map(|kind| has_console(xml, kind))
    }

    fn received(xml: &str) -> String {
        let mut domain = Element::parse(xml).unwrap();
        replace(&mut domain, "/b");
        domain.to_string()
    }

    #[test]
    fn received_domain_gets_consoles_but_no_new_hardware() {
        // Release 0.1.5 offers a domain in this form.
        let offered =
            "<domain><devices><serial type='file'><source path='/a'/></serial><video/></devices></domain>";
        assert_eq!((consoles(RUNNING), consoles(offered)), ([true; 2], [false; 2]));
        for xml in [received(offered), received(RUNNING)] {
            assert_eq!(consoles(&xml), [true; 2]);
            assert!(xml.contains(r#"file="/b""#) && !xml.contains("/a") && !xml.contains("pts"), "{xml}");
        }
        assert_eq!(consoles(&received(&offered.replace("<video/>", ""))), [true, false]);
    }
}
