use std::{
    io::{Read, Write},
    os::unix::{
        fs::{MetadataExt, PermissionsExt, lchown, symlink},
        net::UnixListener,
    },
    process::{Command, Stdio},
};

use rustix::fs::{XattrFlags, lgetxattr, lsetxattr};
use walkdir::WalkDir;

use super::*;

/// Maps a file, and writes to it again for each line of its input. The pause outlasts a tick of the
/// clock that files get their times from.
const MAPPING_WRITER: &str = "
import mmap, sys, time
with open('file', 'w+b') as file:
    file.truncate(1)
    page = mmap.mmap(file.fileno(), 1)
    for _ in sys.stdin:
        time.sleep(0.05)
        page[0] += 1
        print(flush=True)
";

/// Returns whether a write to a page that was dirty before a copy shows after that copy.
fn is_mapped_write_seen(folder: &Path, target: &Path) -> bool {
    fs::create_dir(folder).unwrap();
    let mut python = Command::new("python3");
    python.args(["-c", MAPPING_WRITER]).current_dir(folder);
    let mut writer = python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut write = || {
        writer.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
        writer.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    };
    write();
    let before = tree::measure(folder, &mut |_| Ok(())).unwrap();
    tree::copy(folder, target, &mut |_| Ok(())).unwrap();
    write();
    let after = tree::measure(folder, &mut |_| Ok(())).unwrap();
    assert!(writer.wait().unwrap().success());
    before != after
}

/// Describes each file of a tree with all that an adoption has to keep.
fn describe(root: &Path) -> Vec<String> {
    let describe_one = |path: &Path| {
        let found = fs::symlink_metadata(path).unwrap();
        let mut attribute = [0; 2000];
        let length = lgetxattr(path, "user.note", &mut attribute[..]).unwrap_or(0);
        let contents = found.is_file().then(|| {
            let mut end = [0; 4];
            let offset = found.len().min(1 << 20) - 4;
            File::open(path).unwrap().read_exact_at(&mut end, offset).unwrap();
            (end, found.len(), found.nlink())
        });
        format!(
            "{:?} {:o} {:?} {:?} {:?} {contents:?} {:?}",
            path.strip_prefix(root).unwrap(),
            found.mode(),
            (found.uid(), found.gid()),
            found.modified().unwrap(),
            fs::read_link(path).ok(),
            String::from_utf8_lossy(&attribute[..length]),
        )
    };
    let entries = WalkDir::new(root).sort_by_file_name().into_iter();
    entries.map(|entry| describe_one(entry.unwrap().path())).collect()
}

#[tokio::test]
async fn an_image_has_all_that_its_folder_has() {
    assert!(
        crate::local::is_supported() && File::open("/dev/loop-control").is_ok(),
        "this test needs root, loop devices, e2fsprogs and util-linux; `cargo xtask test --skip \
         root` leaves it out"
    );
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().join("folder");
    let directory = root.path().join("volumes");
    fs::create_dir_all(folder.join("a/empty")).unwrap();
    fs::create_dir(&directory).unwrap();
    fs::write(folder.join("a/program"), "text").unwrap();
    fs::hard_link(folder.join("a/program"), folder.join("second-name")).unwrap();
    symlink(root.path(), folder.join("outside")).unwrap();
    UnixListener::bind(folder.join("socket")).unwrap();
    let sparse = File::create(folder.join("sparse")).unwrap();
    sparse.write_all_at(b"data", (1 << 20) - 4).unwrap();
    sparse.set_len(8 << 30).unwrap();
    for (name, mode) in [("", 0o2750), ("a", 0o700), ("a/program", 0o4755)] {
        let path = folder.join(name);
        lchown(&path, Some(999), Some(70)).unwrap();
        lsetxattr(&path, "user.note", &[b'x'; 1500], XattrFlags::empty()).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
    }
    lchown(folder.join("outside"), Some(5), Some(6)).unwrap();

    let usage = tree::measure(&folder, &mut |_| Ok(())).unwrap();
    assert_eq!(usage.files, 7);
    assert_eq!(image_size(usage), 33 << 20);
    let label_at = |began: &str| {
        let annotations = [(ADOPTED_FROM.to_owned(), began.to_owned())].into();
        let mut volume = PersistentVolume::default();
        volume.metadata.annotations = Some(annotations);
        label_of(&volume)
    };
    let label = label_at("before a restore");
    let (progress, done) = watch::channel(0);
    let filled = fill(&folder, &directory, image_size(usage), &label, progress).await.unwrap();
    assert_eq!(*done.borrow(), usage.bytes);
    assert_eq!(tree::measure(&folder, &mut |_| Ok(())).unwrap(), usage);
    check_label(filled.path(), &label).unwrap();
    assert!(
        check_label(filled.path(), &label_at("after it"))
            .unwrap_err()
            .to_string()
            .contains("earlier adoption")
    );
    let mount_point = root.path().join("mounted");
    let image = Image {
        file: filled.path().to_owned(),
        mount_point: Some(mount_point.clone()),
        options: Vec::new(),
    };
    image.attach().await.unwrap();
    let copied = describe(&mount_point);
    let is_seen = is_mapped_write_seen(&mount_point.join("mapped"), &root.path().join("copy"));
    image.detach().await.unwrap();
    assert!(is_seen);
    assert_eq!(copied, describe(&folder));
    drop(filled);
    sparse.write_all_at(b"DATA", (1 << 20) - 4).unwrap();
    assert_ne!(tree::measure(&folder, &mut |_| Ok(())).unwrap(), usage);

    // A copy that does not fit leaves neither a file nor a mount.
    fs::write(folder.join("large"), vec![1; 9 << 20]).unwrap();
    let (progress, _done) = watch::channel(0);
    let error = fill(&folder, &directory, 8 << 20, "2b", progress).await.err().unwrap();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull, "{error}");
    let temporaries = directory.join(image::TEMPORARY);
    let emptied = async {
        while fs::read_dir(&temporaries).unwrap().next().is_some() {
            sleep(UNUSED_INTERVAL).await;
        }
    };
    timeout(Duration::from_secs(30), emptied).await.unwrap();
}

#[tokio::test]
async fn only_a_folder_beside_the_volumes_is_adopted() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("volumes");
    fs::create_dir(&directory).unwrap();
    fs::write(root.path().join("file"), "").unwrap();
    for (name, expected) in [("lost", "cannot open"), ("file", "not a folder"), ("", "contains")] {
        let (progress, _counted) = watch::channel(0);
        let error = measure(&root.path().join(name), &directory, progress).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{name}: {error}");
    }
}

#[test]
fn many_small_files_get_enough_inodes() {
    let usage = Usage { bytes: 400 << 20, files: 100_000, state: 0 };
    assert!(image_size(usage) / BYTES_PER_INODE > 125_000);
}
