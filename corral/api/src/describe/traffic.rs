//! The protocol and ports of a rule.

use corral_model::Traffic;
use corral_responses as responses;

pub(crate) fn traffic(traffic: Traffic) -> responses::Traffic {
    let all = responses::Traffic {
        protocol: "all".into(),
        startport: None,
        endport: None,
        icmptype: None,
        icmpcode: None,
    };
    let or_any = |value: Option<u8>| Some(value.map_or(-1, i32::from));
    match traffic {
        Traffic::All => all,
        Traffic::Protocol(number) => responses::Traffic { protocol: number.to_string(), ..all },
        Traffic::Ports { transport, ports } => responses::Traffic {
            protocol: transport.name().into(),
            startport: ports.map(|ports| ports.first),
            endport: ports.map(|ports| ports.last),
            ..all
        },
        Traffic::Icmp { kind, code } => responses::Traffic {
            protocol: "icmp".into(),
            icmptype: or_any(kind),
            icmpcode: or_any(code),
            ..all
        },
    }
}
