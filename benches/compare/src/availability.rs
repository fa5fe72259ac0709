//! Measures what the clients of healthy members notice when another member fails.
//!
//! Each trial starts three servers with default timeouts, each in its own network namespace. One client writes
//! through each of the two members that the fault does not hit.

mod cluster;
pub(crate) mod writer;

use std::io::{self, Write};
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use zabra_testkit::{Host, Lab};

use self::cluster::Cluster;
use self::writer::{Product, Writes, while_writing};
use crate::Failure;

const WARM_UP: Duration = Duration::from_secs(1);
const IDLE_TIME: Duration = Duration::from_secs(10);

/// A write that takes longer than this does not have the normal latency.
const SLOW_WRITE: Duration = Duration::from_millis(50);
/// The latency counts as normal again if no write was slow for this long at the end of a trial.
const CALM_TIME: Duration = Duration::from_secs(5);

/// Options for the availability benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The products to measure.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "zabra,zookeeper,etcd")]
    contenders: Vec<Product>,
    /// The cases to measure [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    cases: Vec<Case>,
    /// The number of trials of each case. The table shows the worst result.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    trials: u16,
    /// The directory for the servers' data.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    data_root: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Case {
    /// The leader dies, and none of its packets arrive any more.
    PowerLoss,
    /// The leader gets SIGSTOP.
    Freeze,
    /// The leader gets SIGKILL.
    Kill,
    /// The leader gets SIGTERM, and is started again.
    Restart,
    /// The leader loses 30 % of the packets to and from the other members.
    PacketLoss,
    /// The link between the leader and one follower loses all packets.
    BrokenLink,
    /// No client is connected. Measures the CPU use.
    Idle,
}

impl Case {
    /// Returns how long to watch the clients. ZooKeeper needs 10 s to notice a silent server.
    const fn duration(self) -> Duration {
        Duration::from_secs(match self {
            Self::Kill | Self::Restart => 5,
            Self::PacketLoss => 20,
            Self::PowerLoss | Self::Freeze | Self::BrokenLink | Self::Idle => 15,
        })
    }

    fn is_target_met(self, outcome: &Outcome) -> bool {
        outcome.dropped == 0
            && match self {
                Self::PowerLoss | Self::Freeze => outcome.pause < Duration::from_secs(1),
                Self::Kill | Self::Restart => outcome.pause < Duration::from_millis(50),
                Self::PacketLoss => outcome.slow_until <= Duration::from_secs(10),
                Self::BrokenLink | Self::Idle => outcome.elections == 0,
            }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Outcome {
    /// The longest time in which one of the clients got no write acknowledged.
    pause: Duration,
    /// The time from the fault to the end of the last slow write.
    slow_until: Duration,
    dropped: u64,
    elections: u64,
}

impl Outcome {
    fn worst(self, other: Self) -> Self {
        Self {
            pause: self.pause.max(other.pause),
            slow_until: self.slow_until.max(other.slow_until),
            dropped: self.dropped.max(other.dropped),
            elections: self.elections.max(other.elections),
        }
    }
}

/// Runs the benchmark and prints the results.
pub(crate) fn run(args: &Args, out: &mut impl Write) -> Result<(), Failure> {
    let lab = Lab::build(3)?;
    let cases = if args.cases.is_empty() { Case::value_variants() } else { &args.cases };
    writeln!(out, "case         contender  longest pause  normal again  dropped  elections  target")?;
    for &case in cases {
        for &product in &args.contenders {
            let start = || Cluster::start(&lab, product, &args.data_root);
            let (figures, is_met) = if case == Case::Idle {
                let share = idle_share(&start()?)?;
                (format!("the busiest member uses {:.2} % of a core", share * 100.0), share < 0.01)
            } else {
                let mut worst = Outcome::default();
                for _ in 0..args.trials {
                    worst = worst.worst(trial(&mut start()?, case)?);
                }
                (describe(case, &worst), case.is_target_met(&worst))
            };
            let target = match (product, is_met) {
                (Product::Zabra, true) => "met",
                (Product::Zabra, false) => "missed",
                _ => "",
            };
            writeln!(out, "{:<12} {:<10} {figures:<47}  {target}", name(&case), name(&product))?;
        }
    }
    Ok(())
}

pub(crate) fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

fn describe(case: Case, outcome: &Outcome) -> String {
    let normal = match case {
        Case::PacketLoss if outcome.slow_until + CALM_TIME > case.duration() => "never".to_owned(),
        Case::PacketLoss => format!("{:.1} s", outcome.slow_until.as_secs_f64()),
        _ => String::new(),
    };
    let pause = outcome.pause.as_millis();
    format!("{pause:>10} ms  {normal:>12}  {:>7}  {:>9}", outcome.dropped, outcome.elections)
}

fn idle_share(cluster: &Cluster<'_>) -> io::Result<f64> {
    sleep(WARM_UP);
    let (before, begun) = (cluster.cpu_times()?, Instant::now());
    sleep(IDLE_TIME);
    let used =
        cluster.cpu_times()?.into_iter().zip(before).map(|(after, before)| after.saturating_sub(before));
    Ok(used.max().unwrap_or_default().as_secs_f64() / begun.elapsed().as_secs_f64())
}

fn trial(cluster: &mut Cluster<'_>, case: Case) -> Result<Outcome, Failure> {
    let (leader, term) = cluster.wait_for_leader()?;
    let victim = if case == Case::BrokenLink { Host((leader.0 + 1) % 3) } else { leader };
    let others = [1, 2].map(|step| Host((victim.0 + step) % 3));
    let addresses = others.map(|host| cluster.client_address(host));
    let (period, writes) = while_writing(cluster.product(), &addresses, || -> Result<_, Failure> {
        sleep(WARM_UP);
        let begun = Instant::now();
        match case {
            Case::PowerLoss => {
                others.iter().try_for_each(|&other| cluster.lose(victim, other, 100))?;
                cluster.kill(victim)?;
            }
            Case::Freeze => cluster.signal(victim, "STOP")?,
            Case::Kill => cluster.kill(victim)?,
            Case::Restart => cluster.restart(victim)?,
            Case::PacketLoss => others.iter().try_for_each(|&other| cluster.lose(victim, other, 30))?,
            Case::BrokenLink => cluster.lose(victim, leader, 100)?,
            Case::Idle => {}
        }
        sleep(case.duration().saturating_sub(begun.elapsed()));
        Ok(begun..Instant::now())
    })?;
    let period = period?;
    let terms = others.into_iter().filter_map(|host| cluster.status(host).map(|status| status.term));
    let elections = terms.max().ok_or("no member is serving after the trial")?.saturating_sub(term);
    let of_client = |writes: &Writes| Outcome {
        pause: writes.longest_pause(&period),
        slow_until: writes.last_slower_than(SLOW_WRITE, &period) - period.start,
        dropped: 0,
        elections,
    };
    let dropped = writes.iter().map(|writes| writes.dropped).sum();
    Ok(Outcome { dropped, ..writes.iter().map(of_client).fold(Outcome::default(), Outcome::worst) })
}
