//! The device mapper, by its ioctls. Each device here has one target.

use std::{fs::File, io, os::fd::AsRawFd};

use rustix::fs::{major, makedev, minor};

const BUFFER_SIZE: usize = 2048;
/// The size of the kernel's `dm_ioctl`, and the offsets of its fields.
const HEADER_SIZE: usize = 312;
const VERSION: usize = 0;
const DATA_SIZE: usize = 12;
const DATA_START: usize = 16;
const TARGET_COUNT: usize = 20;
const FLAGS: usize = 28;
const COOKIE: usize = 32;
const DEVICE: usize = 40;
const NAME: usize = 48;
const NAME_LENGTH_MAX: usize = 127;
/// The size of the kernel's `dm_target_spec`, and the offset of its type.
const TARGET_SIZE: usize = 40;
const TARGET_TYPE: usize = 24;

const CHOSEN_NUMBER: u32 = 1 << 3;
const SKIP_LOCKFS: u32 = 1 << 10;
const NO_FLUSH: u32 = 1 << 11;
/// Tells udev's rules to leave the device alone. They would read it, which may hang, and offer its
/// file system for mounting.
const NO_UDEV_RULES: u32 = 0x4f << 16;

#[derive(Clone, Copy)]
enum Command {
    Create = 3,
    Remove = 4,
    Resume = 6,
    Describe = 7,
    Load = 9,
    TargetStatus = 12,
    Message = 14,
}

pub(crate) struct Table<'a> {
    pub sectors: u64,
    pub target: &'a str,
    pub parameters: String,
}

/// Makes a device, and returns it as `MAJOR:MINOR`.
pub(crate) fn create(name: &str, table: &Table<'_>) -> io::Result<String> {
    let number = create_empty(name, None)?;
    load(name, table)?;
    Ok(number)
}

/// Makes a device without a table, and returns it as `MAJOR:MINOR`.
pub(crate) fn create_empty(name: &str, minor: Option<u32>) -> io::Result<String> {
    let flags = if minor.is_some() { CHOSEN_NUMBER } else { 0 };
    let mut buffer = encode(Command::Create, flags, name, &[])?;
    put(&mut buffer, DEVICE, &makedev(0, minor.unwrap_or_default()).to_ne_bytes());
    Ok(number(&exchange(Command::Create, buffer)?))
}

/// Replaces a device's table. This waits for the accesses that are under way.
pub(crate) fn load(name: &str, table: &Table<'_>) -> io::Result<()> {
    prepare(name, table)?;
    call(Command::Resume, name, &[]).map(drop)
}

/// Replaces a device's table, and passes held accesses to the new one instead of failing them.
pub(crate) fn load_holding(name: &str, table: &Table<'_>) -> io::Result<()> {
    prepare(name, table)?;
    exchange(Command::Resume, encode(Command::Resume, NO_FLUSH, name, &[])?).map(drop)
}

fn prepare(name: &str, table: &Table<'_>) -> io::Result<()> {
    let mut target = vec![0; TARGET_SIZE];
    put(&mut target, 8, &table.sectors.to_ne_bytes());
    put(&mut target, TARGET_TYPE, table.target.as_bytes());
    target.extend(table.parameters.as_bytes());
    call(Command::Load, name, &target).map(drop)
}

/// Returns a device as `MAJOR:MINOR`, or `None` if it does not exist.
pub(crate) fn find(name: &str) -> io::Result<Option<String>> {
    match call(Command::Describe, name, &[]) {
        Ok(reply) => Ok(Some(number(&reply))),
        Err(error) if is_missing(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

pub(crate) fn remove(name: &str) -> io::Result<()> {
    match call(Command::Remove, name, &[]) {
        Err(error) if !is_missing(&error) => Err(error),
        _ => Ok(()),
    }
}

pub(crate) fn send(name: &str, message: &str) -> io::Result<()> {
    // The message follows the sector of its target.
    call(Command::Message, name, &[&0_u64.to_ne_bytes(), message.as_bytes()].concat()).map(drop)
}

/// Returns what the device's target reports.
pub(crate) fn status(name: &str) -> io::Result<String> {
    let reply = call(Command::TargetStatus, name, &[])?;
    let text = reply[HEADER_SIZE + TARGET_SIZE..].split(|byte| *byte == 0).next();
    Ok(String::from_utf8_lossy(text.unwrap_or_default()).into_owned())
}

/// Returns whether the device, or the whole device mapper, is absent.
fn is_missing(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENXIO | libc::ENOENT | libc::ENODEV))
}

fn number(reply: &[u8]) -> String {
    let device = u64::from_ne_bytes(std::array::from_fn(|index| reply[DEVICE + index]));
    format!("{}:{}", major(device), minor(device))
}

fn put(buffer: &mut [u8], offset: usize, bytes: &[u8]) {
    buffer[offset..offset + bytes.len()].copy_from_slice(bytes);
}

fn call(command: Command, name: &str, data: &[u8]) -> io::Result<Vec<u8>> {
    exchange(command, encode(command, 0, name, data)?)
}

fn encode(command: Command, flags: u32, name: &str, data: &[u8]) -> io::Result<Vec<u8>> {
    if name.len() > NAME_LENGTH_MAX || HEADER_SIZE + data.len() >= BUFFER_SIZE {
        return Err(io::ErrorKind::InvalidFilename.into());
    }
    let mut buffer = vec![0; BUFFER_SIZE];
    let words = [
        (VERSION, 4),
        (DATA_SIZE, BUFFER_SIZE as u32),
        (DATA_START, HEADER_SIZE as u32),
        (TARGET_COUNT, u32::from(matches!(command, Command::Load))),
        (FLAGS, SKIP_LOCKFS | flags),
        (COOKIE, NO_UDEV_RULES),
    ];
    for (offset, word) in words {
        put(&mut buffer, offset, &word.to_ne_bytes());
    }
    put(&mut buffer, NAME, name.as_bytes());
    put(&mut buffer, HEADER_SIZE, data);
    Ok(buffer)
}

/// Sends what [`encode`] has made, and returns the reply.
#[expect(unsafe_code, reason = "rustix has no functions for these ioctls")]
fn exchange(command: Command, mut buffer: Vec<u8>) -> io::Result<Vec<u8>> {
    let control = File::options().read(true).write(true).open("/dev/mapper/control")?;
    let request = rustix::ioctl::opcode::read_write::<[u8; HEADER_SIZE]>(0xfd, command as u8);
    // SAFETY: the kernel reads and writes no more bytes than the header states.
    if unsafe { libc::ioctl(control.as_raw_fd(), request.into(), buffer.as_mut_ptr()) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(buffer)
}
