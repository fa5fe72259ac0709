//! The parameters with which service offerings and disk offerings limit disk I/O.

use corral_model::{DiskRate, DiskRates};

use crate::command::{Parameter, long};
use crate::context::request::Request;
use crate::error::ApiError;
use crate::parameters::Parameters;

pub(super) const PARAMETERS: &[Parameter] = &[
    long("bytesreadrate")
        .about("The bytes that a disk may read per second; 0 means the default of the cloud"),
    long("bytesreadratemax").about("The bytes that a disk may read per second during a burst"),
    long("bytesreadratemaxlength").about("The seconds for which bytesreadratemax may last"),
    long("byteswriterate")
        .about("The bytes that a disk may write per second; 0 means the default of the cloud"),
    long("byteswriteratemax").about("The bytes that a disk may write per second during a burst"),
    long("byteswriteratemaxlength").about("The seconds for which byteswriteratemax may last"),
    long("iopsreadrate").about("The read operations per second; 0 means the default of the cloud"),
    long("iopsreadratemax").about("The read operations per second during a burst"),
    long("iopsreadratemaxlength").about("The seconds for which iopsreadratemax may last"),
    long("iopswriterate").about("The write operations per second; 0 means the default of the cloud"),
    long("iopswriteratemax").about("The write operations per second during a burst"),
    long("iopswriteratemaxlength").about("The seconds for which iopswriteratemax may last"),
];

/// QEMU's limit for a rate, and for a burst's rate multiplied by its length.
const AMOUNT_MAX: u64 = 1_000_000_000_000_000;

const BURST_SECONDS_MAX: u64 = 86_400;

/// Returns `known` with the values of the request.
pub(super) fn read(request: &Request<'_>, known: DiskRates) -> Result<DiskRates, ApiError> {
    let parameters = request.parameters;
    Ok(DiskRates {
        bytes_read: read_one(parameters, "bytesreadrate", known.bytes_read)?,
        bytes_write: read_one(parameters, "byteswriterate", known.bytes_write)?,
        iops_read: read_one(parameters, "iopsreadrate", known.iops_read)?,
        iops_write: read_one(parameters, "iopswriterate", known.iops_write)?,
    })
}

fn read_one(parameters: &Parameters, name: &str, known: DiskRate) -> Result<DiskRate, ApiError> {
    let read = |suffix: &str, known: u64| {
        parameters.read::<u64>(&format!("{name}{suffix}")).map(|value| value.unwrap_or(known))
    };
    let (rate, burst) = (read("", known.rate)?, read("max", known.burst)?);
    let burst_seconds = read("maxlength", known.burst_seconds)?;
    let problem = if burst > 0 && !(1..=burst).contains(&rate) {
        format!("{name}max needs {name} to be between 1 and {burst}")
    } else if burst_seconds > 0 && burst == 0 {
        format!("{name}maxlength needs {name}max")
    } else if burst_seconds > BURST_SECONDS_MAX {
        format!("{name}maxlength must be at most {BURST_SECONDS_MAX} seconds")
    } else if rate.max(burst.saturating_mul(burst_seconds.max(1))) > AMOUNT_MAX {
        format!("{name}, and {name}max multiplied by {name}maxlength, must be at most {AMOUNT_MAX}")
    } else {
        return Ok(DiskRate { rate, burst, burst_seconds });
    };
    Err(ApiError::parameter(problem))
}
