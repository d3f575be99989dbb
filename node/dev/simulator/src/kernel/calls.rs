//! The functions of libc that the kernel replaces.
//!
//! The linker prefers these definitions to libc's, for Rust's standard library and all crates. On a
//! thread that is not simulated, each calls the real one. All unsafe code of the simulator is here:
//! it uses its arguments as the manual pages allow.

use std::ffi::{CStr, OsStr, c_char, c_int, c_long, c_uint, c_void};
use std::net::SocketAddrV4;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::slice::{from_raw_parts, from_raw_parts_mut};
use std::sync::Arc;
use std::sync::atomic::{AtomicPtr, AtomicU32, Ordering};
use std::time::Duration;

use libc::{iovec, mode_t, off64_t, pthread_t, sockaddr, sockaddr_in, socklen_t, timespec};
use rand::Rng;

use super::disk::{self, Opened, Operation};
use super::net::SocketId;
use super::threads::{self, RunPermit};
use super::{EPOCH, Errno, IS_SIMULATED, Micros, Object, poll, unsimulated, with};

/// Defines functions. In their bodies, `real()` calls that of libc with the same arguments.
macro_rules! calls {
    ($real:ident; $(fn $name:ident($($arg:ident: $type:ty),*) -> $result:ty $body:block)*) => {$(
        #[unsafe(no_mangle)]
        #[allow(unused_unsafe, reason = "not every body needs it")]
        unsafe extern "C" fn $name($($arg: $type),*) -> $result {
            type Function = unsafe extern "C" fn($($type),*) -> $result;
            static REAL: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());
            let $real = || unsafe {
                let real = find(&REAL, concat!(stringify!($name), "\0"));
                std::mem::transmute::<*mut c_void, Function>(real)($($arg),*)
            };
            if !IS_SIMULATED.get() {
                return $real();
            }
            unsafe { $body }
        }
    )*};
}

/// The address of a function of libc.
unsafe fn find(known: &AtomicPtr<c_void>, name: &str) -> *mut c_void {
    if known.load(Ordering::Relaxed).is_null() {
        let found = unsafe { libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast()) };
        known.store(found, Ordering::Relaxed);
    }
    known.load(Ordering::Relaxed)
}

/// Returns a result as libc does.
fn answer<T: From<i8>>(result: Result<T, Errno>) -> T {
    result.unwrap_or_else(|errno| {
        unsafe { *libc::__errno_location() = errno };
        T::from(-1)
    })
}

/// The result of a real call.
fn checked<T: From<i8> + PartialEq>(result: T) -> Result<T, Errno> {
    if result == T::from(-1) { Err(unsafe { *libc::__errno_location() }) } else { Ok(result) }
}

/// Ends the real process, without destructors: they would wait for threads that never run.
pub(crate) fn exit() -> ! {
    unsafe { libc::_exit(0) }
}

/// Turns random addresses off for the programs that this one starts. Returns whether that is
/// allowed. Which of two waiting threads gets a lock of `parking_lot` can depend on them.
pub(crate) fn fix_addresses() -> bool {
    unsafe { libc::personality(libc::ADDR_NO_RANDOMIZE as _) != -1 }
}

pub(super) fn close_really(fd: c_int) {
    unsimulated(|| unsafe { libc::close(fd) });
}

pub(super) fn join_really(thread: pthread_t) {
    unsimulated(|| unsafe { libc::pthread_join(thread, std::ptr::null_mut()) });
}

// --- Time, chance and threads
// ---------------------------------------------------------------------

type Start = extern "C" fn(*mut c_void) -> *mut c_void;

/// Ends a thread in the simulation when it is dropped.
struct End;

impl Drop for End {
    fn drop(&mut self) {
        threads::end();
    }
}

thread_local! {
    /// The first of a thread's variables, and so the last to be dropped.
    static END: End = const { End };
}

extern "C" fn run_thread(thread: *mut c_void) -> *mut c_void {
    // Nothing is allocated or freed before it is this thread's turn.
    let thread = thread.cast::<(Arc<RunPermit>, Start, *mut c_void)>();
    unsafe { &*thread }.0.take();
    let (_, start, argument) = *unsafe { Box::from_raw(thread) };
    END.with(|_| IS_SIMULATED.set(true));
    start(argument)
}

fn micros(time: &timespec) -> Micros {
    let nanos = (time.tv_nsec as u64).div_ceil(1000);
    (time.tv_sec as u64).saturating_mul(1_000_000).saturating_add(nanos)
}

/// The simulated time of a reading of the monotonic clock.
fn since_start(time: &timespec) -> Micros {
    micros(time).saturating_sub(EPOCH * 1_000_000)
}

unsafe fn futex(address: usize, operation: c_int, value: u32, timeout: *const timespec) -> c_long {
    let timeout = || unsafe { timeout.as_ref() };
    let until = match operation & !libc::FUTEX_PRIVATE_FLAG {
        libc::FUTEX_WAKE => return threads::wake_address(address, value as usize) as c_long,
        libc::FUTEX_WAIT_BITSET => timeout().map(since_start),
        libc::FUTEX_WAIT => {
            timeout().map(|it| with(|kernel| kernel.now).saturating_add(micros(it)))
        }
        other => panic!("operation {other} on a futex is not simulated"),
    };
    if unsafe { AtomicU32::from_ptr(address as *mut u32) }.load(Ordering::Relaxed) != value {
        return answer(Err(libc::EAGAIN));
    }
    answer(if threads::wait_on_address(address, until) { Ok(0) } else { Err(libc::ETIMEDOUT) })
}

calls! {
    real;

    fn clock_gettime(clock: libc::clockid_t, time: *mut timespec) -> c_int {
        let now: Duration = with(|kernel| kernel.read_clock(clock == libc::CLOCK_REALTIME));
        *time = timespec { tv_sec: now.as_secs() as i64, tv_nsec: now.subsec_nanos().into() };
        0
    }

    fn getrusage(_who: c_int, usage: *mut libc::rusage) -> c_int {
        let result = real();
        // The real thread sleeps whenever another has its turn.
        (*usage).ru_nvcsw = 0;
        result
    }

    fn nanosleep(span: *const timespec, _left: *mut timespec) -> c_int {
        threads::sleep(micros(&*span));
        0
    }

    fn clock_nanosleep(_clock: c_int, flags: c_int, time: *const timespec, _left: usize) -> c_int {
        let left = || since_start(&*time).saturating_sub(with(|kernel| kernel.now));
        threads::sleep(if flags == libc::TIMER_ABSTIME { left() } else { micros(&*time) });
        0
    }

    fn sched_yield() -> c_int {
        threads::yield_now();
        0
    }

    fn getrandom(buffer: *mut u8, length: usize, _flags: c_uint) -> isize {
        if length > 0 {
            with(|kernel| kernel.entropy.fill_bytes(from_raw_parts_mut(buffer, length)));
        }
        length as isize
    }

    fn syscall(
        number: c_long, a: usize, b: usize, c: usize, d: usize, _e: usize, _f: usize
    ) -> c_long {
        match number {
            libc::SYS_futex => futex(a, b as c_int, c as u32, d as *const timespec),
            libc::SYS_getrandom => getrandom(a as *mut u8, b, 0) as c_long,
            _ => real(),
        }
    }

    // Callers get the simulated id, since the kernel joins real threads as soon as they end.
    fn pthread_create(
        id: *mut pthread_t, settings: *const c_void, start: Start, argument: *mut c_void
    ) -> c_int {
        with(|kernel| {
            let (new, permit) = kernel.add_thread();
            let thread = Box::into_raw(Box::new((permit, start, argument)));
            assert_eq!(pthread_create(id, settings, run_thread, thread.cast()), 0, "no thread");
            kernel.threads[new].handle = Some(id.replace(new as pthread_t));
        });
        0
    }

    fn pthread_join(id: pthread_t, _result: *mut c_void) -> c_int {
        threads::join(id as usize);
        0
    }

    fn pthread_detach(_id: pthread_t) -> c_int {
        0
    }
}

// --- Sockets. Their descriptors are real sockets that are never bound or connected.
// ---------------

fn object(fd: c_int) -> Option<Object> {
    with(|kernel| kernel.object(fd))
}

fn socket_of(fd: c_int) -> Option<SocketId> {
    if let Object::Socket(id) = object(fd)? { Some(id) } else { None }
}

fn poll_of(fd: c_int) -> poll::PollId {
    let Some(Object::Poll(id)) = object(fd) else { panic!("{fd} is no instance of epoll") };
    id
}

unsafe fn read_address(address: *const sockaddr) -> SocketAddrV4 {
    let address = unsafe { &*address.cast::<sockaddr_in>() };
    SocketAddrV4::new(u32::from_be(address.sin_addr.s_addr).into(), u16::from_be(address.sin_port))
}

unsafe fn write_address(address: SocketAddrV4, to: *mut sockaddr, length: *mut socklen_t) -> c_int {
    let address = sockaddr_in {
        sin_family: libc::AF_INET as u16,
        sin_port: address.port().to_be(),
        sin_addr: libc::in_addr { s_addr: address.ip().to_bits().to_be() },
        sin_zero: [0; 8],
    };
    unsafe { (*to.cast(), *length) = (address, size_of_val(&address) as socklen_t) };
    0
}

unsafe fn send_parts(id: SocketId, parts: &[iovec]) -> isize {
    let parts = parts.iter().filter(|part| part.iov_len > 0);
    let bytes = |part: &iovec| unsafe { from_raw_parts(part.iov_base.cast(), part.iov_len) };
    let parts: Vec<&[u8]> = parts.map(bytes).collect();
    answer(with(|kernel| kernel.send(id, &parts)).map(usize::cast_signed))
}

calls! {
    real;

    fn socket(domain: c_int, _kind: c_int, _protocol: c_int) -> c_int {
        answer(checked(real()).inspect(|fd| with(|kernel| match domain {
            libc::AF_UNIX => kernel.add_descriptor(*fd, Object::Other),
            _ => kernel.add_socket(*fd, None),
        })))
    }

    fn bind(fd: c_int, address: *const sockaddr, _length: socklen_t) -> c_int {
        let Some(id) = socket_of(fd) else { return real() };
        with(|kernel| kernel.network.bind(id, read_address(address).port()));
        0
    }

    fn listen(fd: c_int, _backlog: c_int) -> c_int {
        let Some(id) = socket_of(fd) else { return real() };
        with(|kernel| kernel.network.listen(id));
        0
    }

    fn accept4(fd: c_int, address: *mut sockaddr, length: *mut socklen_t, flags: c_int) -> c_int {
        let Some(listener) = socket_of(fd) else { return real() };
        answer(with(|kernel| {
            let id = kernel.network.accept(listener)?;
            let fd = checked(socket(libc::AF_INET, libc::SOCK_STREAM | flags, 0))?;
            kernel.add_socket(fd, Some(id));
            write_address(kernel.network.addresses(id).1.expect("it was called"), address, length);
            Ok(fd)
        }))
    }

    fn connect(fd: c_int, address: *const sockaddr, _length: socklen_t) -> c_int {
        let Some(id) = socket_of(fd) else { return real() };
        answer(with(|kernel| kernel.connect(id, read_address(address))).map(|()| 0))
    }

    fn getsockname(fd: c_int, address: *mut sockaddr, length: *mut socklen_t) -> c_int {
        let Some(id) = socket_of(fd) else { return real() };
        write_address(with(|kernel| kernel.network.addresses(id).0), address, length)
    }

    fn getpeername(fd: c_int, address: *mut sockaddr, length: *mut socklen_t) -> c_int {
        let Some(id) = socket_of(fd) else { return real() };
        let other = with(|kernel| kernel.network.addresses(id).1).ok_or(libc::ENOTCONN);
        answer(other.map(|other| write_address(other, address, length)))
    }

    fn getsockopt(fd: c_int, level: c_int, name: c_int, value: *mut c_int, _len: usize) -> c_int {
        let asks_error = (level, name) == (libc::SOL_SOCKET, libc::SO_ERROR);
        let Some(id) = socket_of(fd).filter(|_| asks_error) else { return real() };
        *value = with(|kernel| kernel.network.error(id));
        0
    }

    fn shutdown(fd: c_int, _how: c_int) -> c_int {
        let Some(id) = socket_of(fd) else { return real() };
        with(|kernel| kernel.shut_down(id));
        0
    }

    fn recv(fd: c_int, buffer: *mut u8, length: usize, flags: c_int) -> isize {
        let Some(id) = socket_of(fd) else { return real() };
        let (buffer, peeks) = (from_raw_parts_mut(buffer, length), flags & libc::MSG_PEEK != 0);
        answer(with(|kernel| kernel.receive(id, buffer, peeks)).map(usize::cast_signed))
    }

    fn send(fd: c_int, bytes: *mut c_void, length: usize, _flags: c_int) -> isize {
        let Some(id) = socket_of(fd) else { return real() };
        send_parts(id, &[iovec { iov_base: bytes, iov_len: length }])
    }

    fn sendmsg(fd: c_int, message: *const libc::msghdr, _flags: c_int) -> isize {
        let Some(id) = socket_of(fd) else { return real() };
        send_parts(id, from_raw_parts((*message).msg_iov, (*message).msg_iovlen))
    }

    fn writev(fd: c_int, parts: *const iovec, count: c_int) -> isize {
        let Some(id) = socket_of(fd) else { return real() };
        send_parts(id, from_raw_parts(parts, count as usize))
    }

    fn eventfd(_value: c_uint, _flags: c_int) -> c_int {
        let add = |fd: &c_int| with(|kernel| kernel.add_descriptor(*fd, Object::Waker));
        answer(checked(real()).inspect(add))
    }

    fn epoll_create1(_flags: c_int) -> c_int {
        answer(checked(real()).inspect(|fd| with(|kernel| kernel.add_poll(*fd))))
    }

    // tokio registers sockets with a duplicate of the descriptor on which it waits.
    fn fcntl(fd: c_int, command: c_int, _argument: usize) -> c_int {
        let original = (command == libc::F_DUPFD_CLOEXEC).then(|| object(fd)).flatten();
        let Some(poll @ Object::Poll(_)) = original else { return real() };
        answer(checked(real()).inspect(|fd| with(|kernel| kernel.add_descriptor(*fd, poll))))
    }

    fn epoll_ctl(poll: c_int, operation: c_int, fd: c_int, event: *mut libc::epoll_event) -> c_int {
        let token = (operation != libc::EPOLL_CTL_DEL).then(|| (poll_of(poll), (*event).u64));
        with(|kernel| kernel.watch(fd, token));
        0
    }

    fn epoll_wait(poll: c_int, events: *mut libc::epoll_event, count: c_int, ms: c_int) -> c_int {
        let timeout = u64::try_from(ms).ok().map(|ms| ms * 1000);
        let ready = poll::wait(poll_of(poll), count as usize, timeout);
        for (at, (token, ready)) in ready.iter().enumerate() {
            *events.add(at) = libc::epoll_event { events: ready.cast_unsigned(), u64: *token };
        }
        ready.len() as c_int
    }

    fn close(fd: c_int) -> c_int {
        with(|kernel| kernel.close(fd));
        real()
    }
}

// --- Files
// ----------------------------------------------------------------------------------------

unsafe fn path_of<'a>(path: *const c_char) -> &'a Path {
    OsStr::from_bytes(unsafe { CStr::from_ptr(path) }.to_bytes()).as_ref()
}

unsafe fn on_volume(path: *const c_char) -> Option<PathBuf> {
    with(|kernel| kernel.on_volume(unsafe { path_of(path) }))
}

fn file_of(fd: c_int) -> Option<Opened> {
    if let Object::File(opened) = object(fd)? { Some(opened) } else { None }
}

/// Runs a call that changes these names.
unsafe fn change_names(paths: &[*const c_char], real: impl Fn() -> c_int) -> c_int {
    let paths: Vec<_> = paths.iter().filter_map(|path| unsafe { on_volume(*path) }).collect();
    let Some(last) = paths.last() else { return real() };
    let changed = disk::operate(Operation::Name, last).and_then(|()| checked(real()));
    for dir in paths.iter().filter_map(|path| path.parent()).filter(|_| changed.is_ok()) {
        with(|kernel| kernel.volume().note_names(dir));
    }
    answer(changed)
}

fn write_file(opened: &Opened, bytes: &[u8], offset: u64, real: impl Fn() -> isize) -> isize {
    let written = disk::write(opened, offset + bytes.len() as u64).and_then(|()| checked(real()));
    answer(written.inspect(|written| opened.wrote(&bytes[..written.cast_unsigned()], offset)))
}

calls! {
    real;

    fn open64(path: *const c_char, flags: c_int, _mode: mode_t) -> c_int {
        if path_of(path).starts_with("/proc") && path_of(path).ends_with("stat") {
            // Its numbers are not simulated.
            return answer(Err(libc::ENOENT));
        }
        if flags & libc::O_DIRECT != 0 {
            // As on some file systems. Such reads would wait for the real disk.
            return answer(Err(libc::EINVAL));
        }
        let Some(path) = on_volume(path) else { return real() };
        let is_new = || flags & libc::O_CREAT != 0 && !path.exists();
        let operation = if is_new() { Operation::Name } else { Operation::Read };
        answer(disk::operate(operation, &path).and_then(|()| {
            let (is_new, fd) = (is_new(), checked(real())?);
            with(|kernel| {
                let opened = kernel.volume().opened(path.clone(), is_new);
                if flags & libc::O_TRUNC != 0 {
                    opened.resized(0);
                }
                kernel.add_descriptor(fd, Object::File(opened));
            });
            Ok(fd)
        }))
    }

    fn pread64(fd: c_int, _buffer: *mut u8, _length: usize, _offset: off64_t) -> isize {
        let Some(opened) = file_of(fd) else { return real() };
        answer(disk::operate(Operation::Read, &opened.path).and_then(|()| checked(real())))
    }

    fn pwrite64(fd: c_int, bytes: *const u8, length: usize, offset: u64) -> isize {
        let Some(opened) = file_of(fd) else { return real() };
        write_file(&opened, from_raw_parts(bytes, length), offset, real)
    }

    fn write(fd: c_int, bytes: *const u8, length: usize) -> isize {
        match object(fd) {
            Some(Object::Waker) => {
                with(|kernel| kernel.notify(fd, libc::EPOLLIN));
                threads::maybe_yield();
                length as isize
            }
            Some(Object::File(opened)) => {
                let offset = libc::lseek64(fd, 0, libc::SEEK_CUR).cast_unsigned();
                write_file(&opened, from_raw_parts(bytes, length), offset, real)
            }
            _ => real(),
        }
    }

    fn ftruncate64(fd: c_int, size: u64) -> c_int {
        let Some(opened) = file_of(fd) else { return real() };
        let resized = disk::write(&opened, size).and_then(|()| checked(real()));
        answer(resized.inspect(|_| opened.resized(size)))
    }

    fn fsync(fd: c_int) -> c_int {
        file_of(fd).map_or(0, |opened| answer(disk::sync(&opened).map(|()| 0)))
    }

    fn fdatasync(fd: c_int) -> c_int {
        fsync(fd)
    }

    fn sync_file_range(_fd: c_int, _offset: off64_t, _length: off64_t, _flags: c_uint) -> c_int {
        threads::yield_now();
        0
    }

    fn mkdir(path: *const c_char, _mode: mode_t) -> c_int {
        change_names(&[path], real)
    }

    fn rename(from: *const c_char, to: *const c_char) -> c_int {
        change_names(&[from, to], real)
    }

    fn unlink(path: *const c_char) -> c_int {
        change_names(&[path], real)
    }

    fn statvfs(_path: *const c_char, stats: *mut libc::statvfs) -> c_int {
        let (f_blocks, f_bavail) = with(|kernel| kernel.capacity());
        let mut simulated: libc::statvfs = std::mem::zeroed();
        (simulated.f_frsize, simulated.f_blocks, simulated.f_bavail) = (1, f_blocks, f_bavail);
        *stats = simulated;
        0
    }
}
