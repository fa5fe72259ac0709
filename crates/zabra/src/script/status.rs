//! `zkServer.sh status`, for the script in `bin/` and for the container image.

use std::time::Duration;

use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;
use zabra_cli::client_configuration::{ConnectArguments, environment};
use zabra_cli::exit::{Code, Failure};
use zabra_cli::stdio::print;
use zabra_config::Flags;
use zabra_probe::{self as probe, ProbeResult};

const HOSTNAME_VERIFICATION: &str = "zookeeper.ssl.hostnameVerification";

/// Prints the `Mode:` line for the local server at `address`. Users' scripts search the output for this line.
pub(crate) fn run(address: &str, is_secure: bool) -> Result<(), Failure> {
    print(&format!("Mode: {}", mode(address, is_secure)?))
}

/// Returns the mode of the local server at `address`, or fails if it is not serving clients.
pub(crate) fn mode(address: &str, is_secure: bool) -> Result<String, Failure> {
    if is_secure {
        let flags = Flags::of_status(|name| std::env::var_os(name));
        // The server's flags override the client's, as in ZooKeeper's script. If the server's certificate is not valid
        // for a client, the client's own flags may still work.
        let client_flags = environment();
        query_mode(address, true, &flags).or_else(|failure| {
            if client_flags == flags {
                Err(failure)
            } else {
                query_mode(address, true, &client_flags).map_err(|_| failure)
            }
        })
    } else {
        query_mode(address, false, &Flags::default())
    }
}

fn query_mode(address: &str, is_secure: bool, flags: &Flags) -> Result<String, Failure> {
    // A server's certificate rarely names localhost, and ZooKeeper's script does not check the name either. The certificate
    // must still be trusted, and nothing but `srvr` is sent.
    let mut flags = flags.clone();
    if flags.iter().all(|flag| flag.name != HOSTNAME_VERIFICATION) {
        flags = flags.with(HOSTNAME_VERIFICATION, "false");
    }
    let dial =
        ConnectArguments { secure: Some(is_secure), ..ConnectArguments::default() }.dial_with(&flags)?;
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::new(Code::Unexpected, format!("cannot start: {error}")))?;
    let text = match runtime.block_on(probe::query_srvr(&*dial, address)) {
        ProbeResult::Serving(facts) => return Ok(facts.mode),
        // If the port accepts a TCP connection, the server is running and TLS is the cause.
        ProbeResult::Unreachable(why, _) if is_secure && is_listening(&runtime, address) => format!(
            "TLS with {address} failed: {why}. This command takes its key store and trust store from the flags \
             -Dzookeeper.ssl.* in CLIENT_JVMFLAGS, SERVER_JVMFLAGS and JVMFLAGS, not from zoo.cfg"
        ),
        answer => format!("{address}: {answer}"),
    };
    Err(Failure::new(Code::Unexpected, text))
}

fn is_listening(runtime: &Runtime, address: &str) -> bool {
    let connect = async { timeout(Duration::from_secs(1), TcpStream::connect(address)).await };
    matches!(runtime.block_on(connect), Ok(Ok(_)))
}
