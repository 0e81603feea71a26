//! Preloaded into servers and agents: shifts the wall clock of that process, and delays or fails
//! its fsyncs and its nftables transactions.
//!
//! The settings are five numbers in the file `$CHAOS_SETTINGS`, which the suite changes while the
//! server runs. Nothing here allocates: the allocator reads the clock while it starts.

use std::{
    ffi::{CStr, c_char, c_int, c_void},
    mem::transmute,
    ptr::null_mut,
    sync::atomic::{AtomicI64, AtomicPtr, Ordering::Relaxed},
    time::Duration,
};

unsafe extern "C" {
    fn __errno_location() -> *mut c_int;
    fn close(fd: c_int) -> c_int;
    fn dlsym(handle: isize, name: *const c_char) -> *mut c_void;
    fn getenv(name: *const c_char) -> *const c_char;
    fn mmap(at: usize, size: usize, mode: c_int, flags: c_int, fd: c_int, offset: i64) -> isize;
    fn open(path: *const c_char, flags: c_int, ...) -> c_int;
}

const CLOCK_REALTIME: c_int = 0;
const EIO: c_int = 5;
const MAP_SHARED: c_int = 1;
const NFNL_MSG_BATCH_BEGIN: u16 = 16;
const PROT_READ: c_int = 1;
const RTLD_NEXT: isize = -1;

#[repr(C)]
struct Settings {
    clock_offset_milliseconds: AtomicI64,
    fsync_delay_milliseconds: AtomicI64,
    fsync_fails: AtomicI64,
    rules_delay_milliseconds: AtomicI64,
    rules_fail: AtomicI64,
}

static SETTINGS: AtomicPtr<Settings> = AtomicPtr::new(null_mut());

#[used]
#[unsafe(link_section = ".init_array")]
static CONSTRUCTOR: extern "C" fn() = map_settings;

extern "C" fn map_settings() {
    unsafe {
        let path = getenv(c"CHAOS_SETTINGS".as_ptr());
        assert!(!path.is_null(), "CHAOS_SETTINGS is not set");
        let fd = open(path, 0);
        let address = mmap(0, size_of::<Settings>(), PROT_READ, MAP_SHARED, fd, 0);
        assert!(address != -1, "cannot map the file of CHAOS_SETTINGS");
        SETTINGS.store(address as *mut Settings, Relaxed);
        close(fd);
    }
}

fn settings() -> Option<&'static Settings> {
    unsafe { SETTINGS.load(Relaxed).as_ref() }
}

/// The C library's function of that name.
fn original(name: &CStr, cache: &AtomicPtr<c_void>) -> *mut c_void {
    if cache.load(Relaxed).is_null() {
        cache.store(unsafe { dlsym(RTLD_NEXT, name.as_ptr()) }, Relaxed);
    }
    cache.load(Relaxed)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: c_int, time: *mut [i64; 2]) -> c_int {
    static CACHE: AtomicPtr<c_void> = AtomicPtr::new(null_mut());
    let read: extern "C" fn(c_int, *mut [i64; 2]) -> c_int =
        unsafe { transmute(original(c"clock_gettime", &CACHE)) };
    let result = read(clock, time);
    if let (0, CLOCK_REALTIME, Some(settings)) = (result, clock, settings()) {
        let ([seconds, nanoseconds], offset) =
            (unsafe { *time }, settings.clock_offset_milliseconds.load(Relaxed));
        let nanoseconds = nanoseconds + offset.rem_euclid(1000) * 1_000_000;
        let seconds = seconds + offset.div_euclid(1000) + nanoseconds / 1_000_000_000;
        unsafe { *time = [seconds, nanoseconds % 1_000_000_000] };
    }
    result
}

#[unsafe(no_mangle)]
unsafe extern "C" fn send(fd: c_int, data: *const u8, length: usize, flags: c_int) -> isize {
    static CACHE: AtomicPtr<c_void> = AtomicPtr::new(null_mut());
    if let Some(settings) = settings()
        && unsafe { is_transaction(data, length) }
    {
        let delay = settings.rules_delay_milliseconds.load(Relaxed);
        std::thread::sleep(Duration::from_millis(delay.unsigned_abs()));
        if settings.rules_fail.load(Relaxed) != 0 {
            unsafe { *__errno_location() = EIO };
            return -1;
        }
    }
    let original: extern "C" fn(c_int, *const u8, usize, c_int) -> isize =
        unsafe { transmute(original(c"send", &CACHE)) };
    original(fd, data, length, flags)
}

/// The first fields of `msghdr`.
#[repr(C)]
struct Message {
    address: *const c_void,
    address_length: u32,
    parts: *const MessagePart,
    part_count: usize,
}

#[repr(C)]
struct MessagePart {
    data: *const u8,
    length: usize,
}

/// The program `nft`, which inherits this library, sends its transactions with this function.
#[unsafe(no_mangle)]
unsafe extern "C" fn sendmsg(fd: c_int, message: *const Message, flags: c_int) -> isize {
    static CACHE: AtomicPtr<c_void> = AtomicPtr::new(null_mut());
    if settings().is_some_and(|settings| settings.rules_fail.load(Relaxed) != 0)
        && let Some(Message { parts, part_count: 1.., .. }) = unsafe { message.as_ref() }
        && unsafe { is_transaction((**parts).data, (**parts).length) }
    {
        unsafe { *__errno_location() = EIO };
        return -1;
    }
    let original: extern "C" fn(c_int, *const Message, c_int) -> isize =
        unsafe { transmute(original(c"sendmsg", &CACHE)) };
    original(fd, message, flags)
}

unsafe fn is_transaction(data: *const u8, length: usize) -> bool {
    if length < 20 {
        return false;
    }
    // A transaction begins with a netlink message of this length and type.
    let head = unsafe { std::slice::from_raw_parts(data, 6) };
    head[..4] == 20_u32.to_ne_bytes() && head[4..] == NFNL_MSG_BATCH_BEGIN.to_ne_bytes()
}

#[unsafe(no_mangle)]
extern "C" fn fsync(fd: c_int) -> c_int {
    static CACHE: AtomicPtr<c_void> = AtomicPtr::new(null_mut());
    sync(original(c"fsync", &CACHE), fd)
}

#[unsafe(no_mangle)]
extern "C" fn fdatasync(fd: c_int) -> c_int {
    static CACHE: AtomicPtr<c_void> = AtomicPtr::new(null_mut());
    sync(original(c"fdatasync", &CACHE), fd)
}

fn sync(original: *mut c_void, fd: c_int) -> c_int {
    if let Some(settings) = settings() {
        let delay = settings.fsync_delay_milliseconds.load(Relaxed);
        std::thread::sleep(Duration::from_millis(delay.unsigned_abs()));
        if settings.fsync_fails.load(Relaxed) != 0 {
            unsafe { *__errno_location() = EIO };
            return -1;
        }
    }
    let original: extern "C" fn(c_int) -> c_int = unsafe { transmute(original) };
    original(fd)
}
