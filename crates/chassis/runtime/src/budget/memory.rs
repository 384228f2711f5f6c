//! The memory that this process may use, by which budgets of bytes are sized.

use std::{fs::read_to_string, path::Path, sync::LazyLock};

use rustix::process::{Resource, getrlimit};

/// Where the system does not say.
const ASSUMED_BYTES: usize = 8 << 30;

/// The least of the machine's memory, the limits of the process's control groups, and its own limits.
pub static BYTES: LazyLock<usize> = LazyLock::new(|| {
    let after = |file: &str, prefix: &str| {
        read_to_string(file).ok()?.lines().find_map(|line| Some(line.strip_prefix(prefix)?.to_owned()))
    };
    let number = |text: String| text.split_whitespace().next()?.parse::<u64>().ok();
    let machine = after("/proc/meminfo", "MemTotal:").and_then(number).map(|kib| kib << 10);
    let (root, group) = (Path::new("/sys/fs/cgroup"), after("/proc/self/cgroup", "0::/").unwrap_or_default());
    let files = Path::new(&group).ancestors().map(|group| root.join(group).join("memory.max"));
    let groups = files
        .chain([root.join("memory/memory.limit_in_bytes")])
        .map(|file| number(read_to_string(file).ok()?));
    let own = [Resource::Data, Resource::As].map(|resource| getrlimit(resource).current);
    let least = groups.chain(own).chain([machine]).flatten().min();
    least.map_or(ASSUMED_BYTES, |bytes| bytes.try_into().unwrap_or(usize::MAX))
});

/// The limit of a budget for buffers: 256 MiB, and at most a sixteenth of the memory.
#[must_use]
pub fn buffer_bytes() -> usize {
    (*BYTES / 16).min(256 << 20)
}
