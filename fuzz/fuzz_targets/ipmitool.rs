#![no_main]

// The module is private to `corral-daemon`, so it is compiled here.
#[path = "../../corral/daemon/src/controller/ipmitool.rs"]
mod ipmitool;

use corral_model::{Bmc, PowerState, Secret};
use corral_store::BmcAccess;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let output = String::from_utf8_lossy(bytes);
    if ipmitool::parse_state(&output) == Some(PowerState::Off) {
        let has_line = |wanted| output.lines().any(|line| line.trim_end() == wanted);
        assert!(has_line("Chassis Power is off") && !has_line("Chassis Power is on"));
    }
    let bmc = Bmc { address: "bmc".into(), port: 623, user: "admin".into(), password: Secret::default() };
    let access = BmcAccess { bmc: &bmc, password: "hunter2".into(), cipher_suite: None };
    let message = ipmitool::explain(&output, &access);
    assert!(!message.contains("hunter2") && !message.contains(char::is_control));
});
