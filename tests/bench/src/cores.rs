//! Pins processes to a core, with `taskset`.

use std::{fs, path::Path, process::Command};

use crate::{Result, program::ClientProgram};

/// The first and the last core that this process may use. Neighbours could be threads of one physical core.
pub(crate) fn two() -> Result<[usize; 2]> {
    let list = allowed(Path::new("/proc/self")).ok_or("an unknown format of /proc")?;
    Ok(ends(&list).ok_or("this needs two cores")?)
}

/// The same program, which runs on `core` from its start.
pub(crate) fn pinned(program: &ClientProgram, core: usize) -> ClientProgram {
    program.started_by(TASKSET, vec!["--cpu-list".to_owned(), core.to_string()])
}

/// Moves all threads of a running process to `core`. Later threads inherit it.
pub(crate) fn pin(process: u32, core: usize) -> Result<()> {
    let core = core.to_string();
    let mut taskset = Command::new(TASKSET);
    taskset.args(["--all-tasks", "--cpu-list", "--pid", &core, &process.to_string()]);
    let mut complaint = Vec::new();
    // It fails at a thread that has just ended, and can miss one that has just begun.
    for _ in 0..ATTEMPTS {
        complaint = taskset.output().map_err(|error| format!("{TASKSET}: {error}"))?.stderr;
        let threads = fs::read_dir(format!("/proc/{process}/task"))?;
        if threads.filter_map(|thread| allowed(&thread.ok()?.path())).all(|list| list == core) {
            return Ok(());
        }
    }
    Err(format!("cannot pin process {process}: {}", String::from_utf8_lossy(&complaint)).into())
}

/// The cores of a thread in `/proc`, as a list such as `0-3,8`. `None` if the thread has ended.
fn allowed(thread: &Path) -> Option<String> {
    let status = fs::read_to_string(thread.join("status")).ok()?;
    Some(status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?.trim().to_owned())
}

fn ends(list: &str) -> Option<[usize; 2]> {
    let mut cores = list.split([',', '-']);
    Some([cores.next()?.parse().ok()?, cores.next_back()?.parse().ok()?])
}

const TASKSET: &str = "taskset";
const ATTEMPTS: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_two_cores_are_the_ends_of_the_list() {
        for (list, cores) in [("0-1", Some([0, 1])), ("2,4-7,12", Some([2, 12])), ("3", None)] {
            assert_eq!(ends(list), cores, "{list}");
        }
    }
}
