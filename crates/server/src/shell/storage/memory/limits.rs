//! The limits on this process's memory, and how much of each is in use: of a setting, of control groups (cgroups), and of the machine.
//!
//! A control group counts the page cache of its processes, too. The kernel takes that back before it ends a process, so it counts as free.

use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Where a limit comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// `limits.memory_bytes`.
    Setting,
    /// A control group that contains this process.
    Cgroup,
    /// The memory of the machine.
    Machine,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Setting => "limits.memory_bytes",
            Self::Cgroup => "the limit of the container or cgroup",
            Self::Machine => "the memory of the machine",
        })
    }
}

/// A limit, and what counts towards it now. In bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bound {
    pub(crate) source: Source,
    pub(crate) limit: u64,
    pub(crate) used: u64,
}

impl Bound {
    /// By how many bytes the smallest writes may exceed the limit. The use of the setting includes code, which the kernel can drop. The other
    /// limits are hard.
    pub(crate) fn overdraft(self) -> u64 {
        if self.source == Source::Setting { CODE_BYTES_MIN.min(self.limit / CODE_SHARE) } else { 0 }
    }
}

/// Limits from this size on mean that there is none: version 1 of cgroups shows the largest number of whole pages.
const NO_LIMIT: u64 = 1 << 60;
const STATM: &str = "/proc/self/statm";
/// The program's code counts up to this fraction of the setting. The kernel maps far more code than runs, and can drop those pages again.
const CODE_SHARE: u64 = 16;
/// A node that serves clients has at least this much code in memory.
const CODE_BYTES_MIN: u64 = 16 << 20;
const MEMINFO: &str = "/proc/meminfo";

/// The limits of this process.
#[derive(Debug)]
pub(crate) struct MemoryLimits {
    /// `limits.memory_bytes`; 0: none.
    setting: u64,
    /// Directories of the control groups that contain this process, innermost first, or why they are unknown.
    cgroups: Result<Vec<Cgroup>, String>,
}

impl MemoryLimits {
    /// The limits of a process in the control groups with these directories.
    #[cfg(test)]
    pub(super) fn of_cgroups(directories: &[&Path]) -> Self {
        let cgroup =
            |directory: &&Path| Cgroup { directory: directory.into(), version: Version::V2 };
        Self { setting: 0, cgroups: Ok(directories.iter().map(cgroup).collect()) }
    }

    /// Finds the control groups of this process. `setting`: `limits.memory_bytes`.
    pub(crate) fn find(setting: u64) -> Self {
        let find = || Ok(cgroups(&read("/proc/self/cgroup")?, &read("/proc/self/mountinfo")?));
        Self { setting, cgroups: find() }
    }

    /// All limits that can be read, with their present values: a limit may change while the process runs. The result names the first file
    /// that cannot be read.
    pub(crate) fn measure(&self) -> (Vec<Bound>, Result<(), String>) {
        let mut all = match &self.cgroups {
            Ok(cgroups) => Vec::from_iter(cgroups.iter().map(Cgroup::measure)),
            Err(error) => vec![Err(error.clone())],
        };
        if self.setting > 0 {
            let used = read(STATM)
                .and_then(|it| used_bytes(&it, self.setting).ok_or_else(|| no_figure(STATM)));
            all.push(used.map(|used| Some(self.of_setting(used))));
        }
        all.push(read(MEMINFO).map(|meminfo| machine(&meminfo)));
        let bounds = Vec::from_iter(all.iter().flatten().flatten().copied());
        // Every process has a limit.
        let error = all.into_iter().find_map(Result::err);
        let error = error.or_else(|| bounds.is_empty().then(|| no_figure(MEMINFO)));
        (bounds, error.map_or(Ok(()), Err))
    }

    /// The limits by which a start sizes its buffers. The setting counts even if its use is unknown, because the process is still small.
    pub(crate) fn at_start(&self) -> Vec<Bound> {
        let (mut bounds, _) = self.measure();
        if self.setting > 0 && bounds.iter().all(|bound| bound.source != Source::Setting) {
            bounds.push(self.of_setting(0));
        }
        bounds
    }

    fn of_setting(&self, used: u64) -> Bound {
        Bound { source: Source::Setting, limit: self.setting, used }
    }
}

/// The text of a file. It is empty if the system does not have the file.
fn read(path: impl AsRef<Path>) -> Result<String, String> {
    match std::fs::read(&path) {
        // The names of mounts may have any bytes.
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(format!("{}: {error}", path.as_ref().display())),
    }
}

fn no_figure(path: impl AsRef<Path>) -> String {
    format!("{} is missing, or lacks a figure", path.as_ref().display())
}

/// The limits that decide whether puts are refused. Other processes may fill the memory of the machine, so it counts only if this process
/// has no limit of its own. A control group that may use more than the machine has is none.
pub(crate) fn deciding(mut bounds: Vec<Bound>) -> Vec<Bound> {
    let of_machine = bounds.iter().find(|bound| bound.source == Source::Machine);
    let machine = of_machine.map_or(u64::MAX, |bound| bound.limit);
    let is_own = |bound: &Bound| match bound.source {
        Source::Setting => true,
        Source::Cgroup => bound.limit < machine,
        Source::Machine => false,
    };
    if bounds.iter().any(is_own) {
        bounds.retain(|bound| bound.source != Source::Machine);
    }
    bounds
}

/// The resident memory that counts towards `limit`, from `/proc/self/statm`.
fn used_bytes(statm: &str, limit: u64) -> Option<u64> {
    let pages = statm.split_whitespace().skip(1).map_while(|field| field.parse::<u64>().ok());
    let mut bytes = pages.map(|pages| pages.saturating_mul(rustix::param::page_size() as u64));
    let (resident, of_files) = (bytes.next()?, bytes.next()?);
    Some(resident.saturating_sub(of_files.saturating_sub(limit / CODE_SHARE)))
}

/// The machine's memory, from `/proc/meminfo`.
fn machine(meminfo: &str) -> Option<Bound> {
    let field = |name: &str| {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
    };
    let limit = field("MemTotal:")?;
    let used = limit.saturating_sub(field("MemAvailable:")?);
    Some(Bound { source: Source::Machine, limit, used })
}

/// The versions of the interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

/// A control group.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Cgroup {
    directory: PathBuf,
    version: Version,
}

impl Cgroup {
    /// Its limit and use; `None` if it has no limit.
    fn measure(&self) -> Result<Option<Bound>, String> {
        let read = |file: &str| read(self.directory.join(file));
        let number = |file: &str| read(file).map(|text| text.trim().parse::<u64>().ok());
        let stat = read("memory.stat")?;
        let figure = |name: &str| {
            stat.lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
        };
        let (limits, usage, prefix) = match self.version {
            // Above `memory.high` the kernel slows the process down until it hardly runs. "max" is not a number.
            Version::V2 => ([number("memory.max")?, number("memory.high")?], "memory.current", ""),
            // The second one includes the limits of parents, whose directories a container does not see.
            Version::V1 => {
                let limits =
                    [number("memory.limit_in_bytes")?, figure("hierarchical_memory_limit")];
                (limits, "memory.usage_in_bytes", "total_")
            }
        };
        let limit = limits.into_iter().flatten().min().filter(|limit| *limit < NO_LIMIT);
        let Some(limit) = limit else { return Ok(None) };
        let cache = |name: &str| figure(&format!("{prefix}{name}")).unwrap_or(0);
        let cached: u64 = cache("active_file") + cache("inactive_file");
        let used = number(usage)?.ok_or_else(|| no_figure(self.directory.join(usage)))?;
        Ok(Some(Bound { source: Source::Cgroup, limit, used: used.saturating_sub(cached) }))
    }
}

/// The control groups of a process that may limit its memory, from its `/proc/self/cgroup` and `/proc/self/mountinfo`.
fn cgroups(own: &str, mounts: &str) -> Vec<Cgroup> {
    let mut found = Vec::new();
    for line in own.lines() {
        // "0::/path" in version 2, "4:memory:/path" in version 1.
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (fields.next(), fields.next()) else { continue };
        let version = match controllers {
            "" => Version::V2,
            _ if controllers.split(',').any(|name| name == "memory") => Version::V1,
            _ => continue,
        };
        for mount in mounts.lines().filter_map(|line| Mount::parse(line, version)) {
            // Inside a container, the path may be that of the machine, of which only the part below the mount's root is visible.
            let below = Path::new(path).strip_prefix(mount.root).unwrap_or(Path::new(""));
            // Without the slash at the end that joining an empty path leaves.
            let innermost: PathBuf = Path::new(mount.directory).join(below).components().collect();
            let directories =
                innermost.ancestors().take_while(|at| at.starts_with(mount.directory));
            found.extend(directories.map(|at| Cgroup { directory: at.to_owned(), version }));
        }
    }
    found
}

/// A mounted hierarchy of control groups.
struct Mount<'a> {
    root: &'a str,
    directory: &'a str,
}

impl<'a> Mount<'a> {
    /// Parses a line of `mountinfo`: `id parent device root directory options … - type source options`.
    fn parse(line: &'a str, version: Version) -> Option<Self> {
        let (mount, system) = line.split_once(" - ")?;
        let mut fields = mount.split(' ').skip(3);
        let (root, directory) = (fields.next()?, fields.next()?);
        let mut system = system.split(' ');
        let is_wanted = match (version, system.next()?) {
            (Version::V2, "cgroup2") => true,
            (Version::V1, "cgroup") => {
                system.nth(1)?.split(',').any(|controller| controller == "memory")
            }
            _ => false,
        };
        is_wanted.then_some(Self { root, directory })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn directories(own: &str, mounts: &str) -> Vec<String> {
        cgroups(own, mounts).iter().map(|cgroup| cgroup.directory.display().to_string()).collect()
    }

    #[test]
    fn nested_groups_are_found_from_the_inside() {
        let mounts = "30 23 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate\n\
                      31 23 0:27 / /proc rw - proc proc rw";
        assert_eq!(
            directories("0::/system.slice/ringfort.service\n", mounts),
            [
                "/sys/fs/cgroup/system.slice/ringfort.service",
                "/sys/fs/cgroup/system.slice",
                "/sys/fs/cgroup"
            ]
        );
        assert_eq!(directories("0::/\n", mounts), ["/sys/fs/cgroup"]);
    }

    #[test]
    fn version_1_has_a_hierarchy_for_memory() {
        let mounts = "32 25 0:28 /docker/f00 /sys/fs/cgroup/cpu ro - cgroup cgroup rw,cpu,cpuacct\n\
                      33 25 0:29 /docker/f00 /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory";
        let own = "5:cpu,cpuacct:/docker/f00\n4:memory:/docker/f00/child\n0::/\n";
        let found = ["/sys/fs/cgroup/memory/child", "/sys/fs/cgroup/memory"];
        assert_eq!(directories(own, mounts), found);
        // A path outside of what is mounted.
        assert_eq!(directories("4:memory:/else\n", mounts), ["/sys/fs/cgroup/memory"]);
        assert_eq!(directories("", ""), [""; 0]);
        assert_eq!(directories("nonsense\n1:memory", "a - b\n - \n"), [""; 0]);
    }

    #[test]
    fn the_page_cache_of_a_group_counts_as_free() {
        let directory = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| {
            std::fs::write(directory.path().join(file), text).unwrap();
        };
        let measure =
            |version| Cgroup { directory: directory.path().to_owned(), version }.measure().unwrap();
        assert_eq!(measure(Version::V2), None);
        write("memory.current", "209715200\n");
        write("memory.stat", "anon 1\ninactive_file 41943040\nactive_file 10485760\n");
        write("memory.max", "max\n");
        assert_eq!(measure(Version::V2), None);
        write("memory.max", "268435456\n");
        let bound =
            |limit| Some(Bound { source: Source::Cgroup, limit: limit * MIB, used: 150 * MIB });
        assert_eq!(measure(Version::V2), bound(256));
        write("memory.high", "251658240\n");
        assert_eq!(measure(Version::V2), bound(240));

        write("memory.usage_in_bytes", "209715200\n");
        write(
            "memory.stat",
            "inactive_file 1\ntotal_inactive_file 52428800\ntotal_active_file 0\n",
        );
        write("memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(measure(Version::V1), None);
        write("memory.limit_in_bytes", "268435456\n");
        assert_eq!(measure(Version::V1), bound(256));
    }

    #[test]
    fn version_1_shows_the_limit_of_a_parent_that_is_not_visible() {
        let directory = tempfile::tempdir().unwrap();
        let limit = |own: u64, inherited: u64| {
            let stat =
                format!("hierarchical_memsw_limit 1\nhierarchical_memory_limit {inherited}\n");
            for (file, text) in [
                ("memory.limit_in_bytes", own.to_string()),
                ("memory.usage_in_bytes", "1".to_owned()),
                ("memory.stat", stat),
            ] {
                std::fs::write(directory.path().join(file), text).unwrap();
            }
            let cgroup = Cgroup { directory: directory.path().to_owned(), version: Version::V1 };
            cgroup.measure().unwrap().map(|bound| bound.limit)
        };
        let none = 9_223_372_036_854_771_712;
        assert_eq!(limit(none, none), None);
        assert_eq!(limit(none, 256 * MIB), Some(256 * MIB));
        assert_eq!(limit(512 * MIB, 256 * MIB), Some(256 * MIB));
        assert_eq!(limit(128 * MIB, none), Some(128 * MIB));
    }

    #[test]
    fn the_machine_counts_only_without_a_limit_of_the_process() {
        let bound = |source, limit| Bound { source, limit: limit * MIB, used: 0 };
        let sources = |own: &[Bound]| -> Vec<Source> {
            let machine = bound(Source::Machine, 1000);
            let all = own.iter().copied().chain([machine]).collect();
            deciding(all).iter().map(|bound| bound.source).collect()
        };
        assert_eq!(sources(&[]), [Source::Machine]);
        assert_eq!(sources(&[bound(Source::Cgroup, 999)]), [Source::Cgroup]);
        // For example that of a whole Kubernetes node.
        assert_eq!(sources(&[bound(Source::Cgroup, 1000)]), [Source::Cgroup, Source::Machine]);
        // Any value turns it off.
        assert_eq!(sources(&[bound(Source::Setting, 5000)]), [Source::Setting]);
    }

    #[test]
    fn the_figures_of_the_process_and_the_machine_are_read() {
        let page = rustix::param::page_size() as u64;
        let used = |limit: u64| used_bytes("9000 700 200 10 0 800 0\n", limit * page);
        assert_eq!([1600, 16_000].map(used), [Some(600 * page), Some(700 * page)]);
        assert_eq!(used_bytes("", 1), None);
        let meminfo = "MemTotal:       16384 kB\nMemFree: 1 kB\nMemAvailable:    6144 kB\n";
        let expected = Bound { source: Source::Machine, limit: 16 * MIB, used: 10 * MIB };
        assert_eq!(machine(meminfo), Some(expected));
        assert_eq!(machine("MemTotal: 1 kB\n"), None);
        let bounds = MemoryLimits::find(7).measure().0;
        let setting = bounds.iter().find(|bound| bound.source == Source::Setting).unwrap();
        assert!(setting.limit == 7 && setting.used > 0, "{setting:?}");
    }
}
