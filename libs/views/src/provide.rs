//! Provides a view: chooses a tree, updates it if necessary, and makes it appear at the path.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime};

use tenon_blobs::SnapshotIndex;
use tenon_blobs::trees::{self, Content, UpdatedTree};

use crate::files::{Lock, failed, move_directory, remove, resolve_parent};
use crate::pool::{LockedState, new_id};
use crate::request::family_key;
use crate::state::{Choice, Condition, Id, Need, ViewRecord};
use crate::{Error, Pool, Request, Result, Source, View, overlay};

/// How often a request checks the tree for which it waits.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// After this time, a request no longer waits for other processes, which may be suspended.
const MAX_WAIT: Duration = Duration::from_mins(5);
/// The average disk usage of an entry in addition to its content, in bytes.
const ENTRY_BYTES: u64 = 3 << 10;

impl Pool {
    /// Makes a view appear at `path`, whose parent must exist. Anything at this path is removed first.
    /// Neither the view nor its parents may be renamed until it is released or detached.
    ///
    /// # Errors
    ///
    /// Fails if the source cannot be read, if the request is cancelled, or if the disk is full even
    /// without idle trees. If the chunk store has failed, the next request continues the work.
    pub fn provide(&self, request: &Request<'_>, path: &Path) -> Result<View> {
        self.create()?;
        let path = &resolve_parent(path)?;
        // A view that cannot return to the pool may still be removable.
        let _ = self.release(path);
        remove(path)?;
        // The kernel compares the mounts before it looks for the file.
        let crossed = fs::rename(self.dir.join("missing"), path);
        let mut provision = Provision {
            pool: self,
            request,
            path,
            family: family_key(request.family, request.source.is_snapshot(), request.access),
            version: request.source.version(),
            allows_overlay: request.allows_overlay && !request.options.sync,
            allows_reuse: true,
            is_on_other_mount: crossed.is_err_and(|it| it.kind() == ErrorKind::CrossesDevices),
            started: Instant::now(),
        };
        let mut has_made_room = false;
        let view = loop {
            provision.check_cancelled()?;
            match provision.try_once() {
                Ok(Some(view)) => break view,
                Ok(None) => {}
                Err(Error::NoSpace { .. }) if !has_made_room && provision.make_room() => {
                    has_made_room = true;
                }
                Err(error) => {
                    self.clean_up_later();
                    return Err(error);
                }
            }
        };
        if request.options.sync {
            let parent = path.parent().unwrap_or(path);
            let synced = File::open(parent).and_then(|dir| Ok(rustix::fs::syncfs(dir)?));
            synced.map_err(failed("sync", path))?;
        }
        Ok(view)
    }
}

/// The work on one request.
struct Provision<'a> {
    pool: &'a Pool,
    request: &'a Request<'a>,
    path: &'a Path,
    family: String,
    version: String,
    allows_overlay: bool,
    allows_reuse: bool,
    /// Whether no tree can be moved to the path.
    is_on_other_mount: bool,
    started: Instant,
}

impl Provision<'_> {
    /// Returns `None` if the choice must be repeated.
    fn try_once(&mut self) -> Result<Option<View>> {
        let pool = self.pool;
        let mut locked = pool.lock_state()?;
        self.allows_overlay = self.allows_overlay && has_overlays(pool, &mut locked);
        let (family, version) = (self.family.as_str(), self.version.as_str());
        let need = Need { family, version, can_share: self.allows_overlay };
        let choice = if self.allows_reuse && !self.is_written_in_place() {
            locked.state.choose(&need, |id| pool.lock_tree(id).is_none())
        } else {
            Choice::Create
        };
        let (id, lock) = match choice {
            Choice::Use(id) => return self.attach(&mut locked, id),
            Choice::Wait(id) if self.started.elapsed() < MAX_WAIT => {
                drop(locked);
                return self.wait_for(id).map(|()| None);
            }
            Choice::Update(id) => match pool.lock_tree(id) {
                Some(lock) => (id, lock),
                None => return Ok(None),
            },
            Choice::Wait(_) | Choice::Create => locked.add_tree(self.family.clone())?,
        };
        let tree = locked.tree(id)?;
        let is_exposed = tree.condition == Condition::Exposed;
        if !is_exposed {
            tree.condition = Condition::Incomplete;
        }
        tree.version.clone_from(&self.version);
        (tree.is_reserved, tree.forbids_overlay) = (true, false);
        (tree.disk_bytes, tree.last_use) = (None, SystemTime::now());
        locked.save()?;
        drop(locked);
        match self.update(id, is_exposed) {
            Ok(updated) => self.complete(id, lock, updated),
            Err(error @ (Error::Io { .. } | Error::NoSpace { .. })) => {
                pool.discard_tree(id)?;
                // The cause can be a file in the tree that cannot be changed.
                self.allows_reuse = false;
                let is_reused = matches!((choice, &error), (Choice::Update(_), Error::Io { .. }));
                if is_reused { Ok(None) } else { Err(error) }
            }
            Err(error) => Err(error),
        }
    }

    fn is_written_in_place(&self) -> bool {
        self.is_on_other_mount && !self.allows_overlay
    }

    fn check_cancelled(&self) -> Result<()> {
        let is_cancelled = self.request.options.cancel.load(Ordering::Relaxed);
        if is_cancelled { Err(Error::Cancelled) } else { Ok(()) }
    }

    /// Deletes all idle trees. Returns whether there were any.
    fn make_room(&self) -> bool {
        self.pool.discard_idle_trees(usize::MAX).is_ok_and(|count| count > 0)
            && self.pool.remove_garbage().is_ok()
    }

    #[expect(clippy::disallowed_methods, reason = "a wait for a file lock cannot be cancelled")]
    fn wait_for(&self, id: Id) -> Result<()> {
        while self.pool.lock_tree(id).is_none()
            && self.pool.has_tree(id)
            && self.started.elapsed() < MAX_WAIT
        {
            self.check_cancelled()?;
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Gives a locked tree the requested files.
    fn update(&self, id: Id, is_exposed: bool) -> Result<UpdatedTree> {
        let Request { source, access, options, .. } = *self.request;
        let (mut files, index_file) = (self.pool.files_of(id), self.pool.index_of(id));
        let previous = SnapshotIndex::load(&index_file).unwrap_or_default();
        if is_exposed {
            trees::prune(&files, &previous)?;
            let mut locked = self.pool.lock_state()?;
            locked.tree(id)?.condition = Condition::Incomplete;
            locked.save()?;
        }
        if self.is_written_in_place() {
            files = self.path.to_owned();
            fs::create_dir_all(&files).map_err(failed("create", &files))?;
        }
        let named;
        let content = match source {
            Source::Snapshot { id, store } => Content::Snapshot { id, store },
            Source::Selection(selection) => Content::Selection(selection),
            Source::Named { select, .. } => {
                named = select().map_err(failed("select the files", self.path))?;
                Content::Selection(&named)
            }
        };
        let updated = trees::update(&files, content, access, Some(&previous), options)?;
        updated.index.store(&index_file).map(|()| updated)
    }

    /// Records the result of an update, and creates the view before anybody else can take the tree.
    fn complete(&mut self, id: Id, lock: Lock, updated: UpdatedTree) -> Result<Option<View>> {
        let mut locked = self.pool.lock_state()?;
        let tree = locked.tree(id)?;
        if updated.changed_originals.is_empty() {
            tree.condition = Condition::Intact;
        }
        tree.is_snapshot = self.request.source.is_snapshot();
        (tree.bytes, tree.forbids_overlay) = (updated.bytes, updated.forbids_overlay);
        tree.disk_bytes = Some(updated.bytes.saturating_add(updated.entries * ENTRY_BYTES));
        let view = self.attach(&mut locked, id)?;
        drop(lock);
        Ok(view.map(|mut view| {
            view.changed_originals = updated.changed_originals;
            view
        }))
    }

    /// Makes a tree appear at the path. Returns `None` if the request must do without an overlay.
    fn attach(&mut self, locked: &mut LockedState<'_>, id: Id) -> Result<Option<View>> {
        let (pool, tree) = (self.pool, locked.tree(id)?);
        if self.allows_overlay && tree.forbids_overlay && self.is_on_other_mount {
            self.allows_overlay = false;
            return Ok(None);
        }
        let overlay = (self.allows_overlay && !tree.forbids_overlay).then(new_id);
        if overlay.is_none() {
            tree.condition = Condition::Exposed;
        }
        tree.views.push(ViewRecord { path: self.path.into(), overlay });
        let view = View::new(pool, tree, overlay);
        // If the process dies after this, the missing path shows that the view does not exist.
        locked.save()?;
        let files = pool.files_of(id);
        let Some(overlay) = overlay else {
            if self.is_written_in_place() {
                remove(&files)?;
            } else {
                move_directory(&files, self.path)?;
            }
            return Ok(Some(view));
        };
        if let Err(error) = overlay::mount(overlay, &files, &pool.overlay_dir(overlay), self.path) {
            tracing::debug!(%error, "cannot mount an overlay");
            self.allows_overlay = false;
            return remove(self.path).map(|()| None);
        }
        Ok(Some(view))
    }
}

/// Returns whether overlays work in the pool. A failure can be temporary, so it is not recorded.
fn has_overlays(pool: &Pool, locked: &mut LockedState<'_>) -> bool {
    if !locked.state.has_overlays && rustix::process::geteuid().is_root() {
        let id = new_id();
        let dir = pool.overlay_dir(id);
        let probed = overlay::probe(id, &dir);
        let is_removed = remove(&dir).is_ok();
        locked.state.has_overlays = probed
            .inspect_err(|error| tracing::debug!(%error, "views cannot be overlays"))
            .is_ok_and(|()| is_removed);
    }
    locked.state.has_overlays
}
