//! The options of `tenon agent` that limit how much disk space the agent uses.

use clap::Args;

/// The heading of these options in help texts.
const HEADING: &str = "Disk space";

/// When an agent deletes images and volumes, and when it stops accepting tasks.
#[derive(Clone, Debug, Args)]
pub struct HousekeepingArgs {
    /// Free disk space below which the agent accepts no new tasks, in MiB, or 0 to always accept
    /// them; running tasks continue
    #[arg(long, default_value_t = 1024, value_name = "MIB", help_heading = HEADING,
          value_parser = clap::value_parser!(u64).range(0..=1 << 30))]
    pub disk_floor_mib: u64,

    /// Percentage of Docker's disk that must be in use before the agent deletes images, or 100 to
    /// keep all images
    ///
    /// The agent deletes images that its tasks have used, starting with the least recently used
    /// one.
    #[arg(long, default_value_t = 85, value_name = "PERCENT", help_heading = HEADING,
          value_parser = clap::value_parser!(u8).range(0..=100))]
    pub image_gc_high: u8,

    /// Stop deleting unused images when Docker's disk usage falls to this percentage
    #[arg(long, default_value_t = 75, value_name = "PERCENT", help_heading = HEADING,
          value_parser = clap::value_parser!(u8).range(0..=100))]
    pub image_gc_low: u8,

    /// Never delete images that match this pattern, e.g. 'registry.example.com/*'; can be repeated
    #[arg(long, value_name = "PATTERN", help_heading = HEADING)]
    pub keep_image: Vec<String>,

    /// Time to keep the volumes of a failed run, in hours, so that you can inspect their
    /// files; below --disk-floor-mib, the largest are deleted earlier. A rerun with `--from-failed`
    /// starts from snapshots instead
    #[arg(long, default_value_t = 168, value_name = "HOURS", help_heading = HEADING,
          value_parser = clap::value_parser!(u64).range(1..=876_000))]
    pub keep_claims_hours: u64,

    /// Interval at which the agent deletes containers, directories and images that are no longer
    /// needed, in seconds
    #[arg(long, default_value_t = 60, value_name = "SECONDS", help_heading = HEADING,
          value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub housekeeping_seconds: u64,
}
