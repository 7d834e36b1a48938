//! Tests of what users see after a restore or a loss of files.

mod consumers;
mod interrupted_tasks;
mod lost_files;
mod store_outage;

use std::fs;

use tenon_tests::fleet::Fleet;
use tenon_tests::wait_until;

/// Options with which a cluster soon notices that an agent is gone.
const SHORT_LEASES: [&str; 4] = ["--lease-ms", "2000", "--lease-margin-ms", "1000"];

/// Destroys the disk of the only coordinator, and restores a backup without any files of workspaces.
fn restore(fleet: &mut Fleet, backup: &str) {
    fleet.coordinators[0].kill();
    let (dir, url) = (fleet.tenon.dir().join("c1"), &fleet.coordinators[0].url);
    fs::remove_dir_all(&dir).unwrap();
    fs::create_dir(&dir).unwrap();
    fs::copy(fleet.tenon.dir().join("secrets.key"), dir.join("secrets.key")).unwrap();
    let command = ["cluster", "restore", backup, "--data-dir", "c1", "--advertise", url];
    fleet.tenon.tenon(&command).expect(0);
    start_again(fleet);
}

/// Restarts the first coordinator, and waits until it is ready.
fn start_again(fleet: &mut Fleet) {
    fleet.restart(0);
    wait_until("the coordinator", || fleet.status(&fleet.coordinators[0].url)["ready"] == true);
}
