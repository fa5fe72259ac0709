//! Parses the files in `/proc` that report CPU time and memory use.

/// Returns the sum of utime and stime from the contents of `/proc/<pid>/stat`. The command name that precedes
/// these fields may contain spaces and parentheses.
pub(crate) fn process_ticks(stat: &str) -> Option<u64> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_whitespace().skip(11);
    fields.next()?.parse::<u64>().ok()?.checked_add(fields.next()?.parse().ok()?)
}

/// Returns the CPU time in nanoseconds, which is the first of the three `schedstat` fields.
pub(crate) fn schedstat_cpu_nanos(schedstat: &str) -> Option<u64> {
    schedstat.split_whitespace().next()?.parse().ok()
}

/// Returns the sum of all CPU ticks except idle and iowait from the contents of `/proc/stat`.
pub(crate) fn busy_ticks(stat: &str) -> Option<u64> {
    let fields: Vec<u64> =
        stat.lines().next()?.strip_prefix("cpu ")?.split_whitespace().map_while(|n| n.parse().ok()).collect();
    // The fields are user, nice, system, idle, iowait, irq, softirq and steal. Guest time is included in user
    // time.
    fields.get(5..8)?.iter().chain(&fields[..3]).try_fold(0, |sum: u64, ticks| sum.checked_add(*ticks))
}

/// Returns the resident set size in bytes from the contents of `/proc/<pid>/status`.
pub(crate) fn resident_bytes(status: &str) -> Option<u64> {
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB"))?;
    kib.parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_times_are_parsed_from_proc_files() {
        assert_eq!(process_ticks("7 (a b) c) S 1 1 1 0 -1 4194560 1 2 3 4 50 60 0 0 20 0 1 0"), Some(110));
        assert_eq!(busy_ticks("cpu  10 20 30 400 500 6 7 8 0 0\ncpu0 1 1 1 1"), Some(81));
        assert_eq!(schedstat_cpu_nanos("3108363 77 1\n"), Some(3_108_363));
    }

    #[test]
    fn impossible_numbers_give_no_result() {
        let max = u64::MAX;
        assert_eq!(process_ticks(&format!("7 (a) S 1 1 1 0 -1 0 1 2 3 4 {max} 1")), None);
        assert_eq!(busy_ticks(&format!("cpu  {max} 1 0 0 0 0 0 0")), None);
        assert_eq!(resident_bytes(&format!("VmRSS:\t{max} kB")), None);
    }
}
