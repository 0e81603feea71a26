//! The DRBD resource of a copy, with the devices below and above it. Each operation can be repeated.

use std::{fs, ops::Range, path::Path, sync::Mutex, thread, time::Duration};

use crate::{
    Error, Files, Front, Layers, Link, Status, commands, error::cannot, files::CheckRoom, handler,
    module,
};

/// Administrators count their own devices from 0, and LINSTOR from 1000.
const MINORS: Range<u32> = 7700..9000;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Debug)]
pub struct Resource {
    pub name: String,
    /// The layers of the data and of the metadata.
    pub layers: [Layers; 2],
    pub front: Front,
}

impl Resource {
    /// `volume` must begin with `pvc-`, by which the handler knows the resource.
    pub fn new(volume: &str) -> Resource {
        let name = format!("kontiki-{volume}");
        let layers = ["data", "metadata"].map(|file| Layers::new(format!("{name}-{file}")));
        Resource { front: Front::new(&name), name, layers }
    }

    /// Returns the number of the device, if it exists.
    pub fn minor(&self) -> Result<Option<u32>, Error> {
        Ok(commands::find(&self.name)?.map(|device| device.minor))
    }

    /// Makes the device of a resource that does not exist, without a disk. Returns its number.
    pub fn create(&self, handler: &Path) -> Result<u32, Error> {
        // Two resources must not find the same number free.
        static CHOOSING: Mutex<()> = Mutex::new(());
        module::load()?;
        handler::install(handler)?;
        let choosing = CHOOSING.lock();
        let minor = commands::create(&self.name, MINORS)?;
        drop(choosing);
        let marker = handler::marker(minor);
        fs::write(&marker, "").map_err(cannot(format!("write {}", marker.display())))?;
        Ok(minor)
    }

    pub fn attach(&self, minor: u32, files: &Files) -> Result<(), Error> {
        files.apply_activity_log()?;
        let [data, metadata] = &self.layers;
        commands::attach(minor, &data.create(&files.data())?, &metadata.create(&files.metadata())?)
    }

    pub fn connect(&self, link: &Link, discards: bool) -> Result<(), Error> {
        commands::connect(&self.name, link, discards)
    }

    pub fn disconnect(&self) -> Result<(), Error> {
        commands::find(&self.name)?.map_or(Ok(()), |device| commands::disconnect(&device))
    }

    /// Makes the device the primary. Without a peer, this may wait for the handler.
    pub fn promote(&self, minor: u32) -> Result<(), Error> {
        let marker = handler::promotion_marker(&self.name);
        fs::write(&marker, "").map_err(cannot(format!("write {}", marker.display())))?;
        let promoted = commands::set_role(minor, true);
        self.end_promotion();
        promoted
    }

    /// Grows the files and their layers. The size of the data's layers shows that they have grown.
    pub fn enlarge(&self, files: &Files, size: u64, check_room: CheckRoom) -> Result<(), Error> {
        files.enlarge(size, check_room)?;
        let [data, metadata] = &self.layers;
        metadata.enlarge(&files.metadata())?;
        data.enlarge(&files.data())
    }

    pub fn resize(&self, minor: u32) -> Result<(), Error> {
        commands::resize(minor)
    }

    pub fn compare(&self, minor: u32) -> Result<(), Error> {
        commands::compare(minor)
    }

    /// Lets the handler wait without a limit again.
    pub fn end_promotion(&self) {
        // A marker that stays only makes a handler refuse, which costs no data.
        let _ = fs::remove_file(handler::promotion_marker(&self.name));
    }

    /// Makes the device a secondary. Fails while it is open.
    pub fn demote(&self, minor: u32) -> Result<(), Error> {
        self.front.remove()?;
        commands::set_role(minor, false)
    }

    /// Demotes a primary that may hold writes, whose processes must have been killed.
    pub fn abandon(&self, minor: u32) -> Result<(), Error> {
        self.drop_disk(minor)?;
        self.demote(minor)
    }

    /// Lets all later accesses fail, and then the held writes go. Some of those look successful.
    pub fn drop_disk(&self, minor: u32) -> Result<(), Error> {
        self.disconnect()?;
        if Status::read(minor)?.has_disk() {
            commands::detach(minor)?;
        }
        if Status::read(minor)?.is_suspended {
            commands::resume(minor)?;
        }
        Ok(())
    }

    /// Disconnects a copy that no pod uses, and lets the errors of its disk pass. Without a peer and
    /// a pod, nothing can take a failed write for a good one.
    pub fn isolate(&self, minor: u32) -> Result<(), Error> {
        // The command leaves the peer at once, but ends only when no access is held any more.
        thread::scope(|scope| {
            let command = scope.spawn(|| self.disconnect());
            while !Status::read(minor)?.avoids_peer() && !command.is_finished() {
                thread::sleep(POLL_INTERVAL);
            }
            if Status::read(minor)?.avoids_peer() {
                self.pass_errors()?;
            }
            command.join().expect("the command does not panic")
        })
    }

    /// Lets the errors of the disk reach DRBD.
    pub fn pass_errors(&self) -> Result<(), Error> {
        let [data, metadata] = self.layers.each_ref().map(Layers::pass_errors);
        data.and(metadata)
    }

    /// Removes the device and its layers. No pod may use it.
    pub fn remove(&self) -> Result<(), Error> {
        if let Some(minor) = self.minor()? {
            self.isolate(minor)?;
            if Status::read(minor)?.is_primary {
                self.abandon(minor)?;
            }
            // Once the device is gone, its number and so its marker may be another copy's.
            let _ = fs::remove_file(handler::marker(minor));
        }
        // A handler that still waits would keep its resource.
        let mut calls = handler::Calls::default();
        calls.accept(&self.name)?;
        calls.refuse();
        commands::remove(&self.name)?;
        self.layers.iter().try_for_each(Layers::remove)
    }
}
