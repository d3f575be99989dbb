// Preloaded into the nodes of a cluster with faults. See shim.rs.

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// The number in the file that this variable names, or 0.
static long setting(const char *variable) {
    char text[32] = {0};
    const char *path = getenv(variable);
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0) return 0;
    ssize_t count = read(file, text, sizeof text - 1);
    close(file);
    return count > 0 ? atol(text) : 0;
}

// SHIM_DISK has 1 while the disk hangs.
static void wait_for_disk(void) {
    while (setting("SHIM_DISK")) usleep(10000);
}

int fsync(int file) {
    wait_for_disk();
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    wait_for_disk();
    return syscall(SYS_fdatasync, file);
}

// With SHIM_SLOW_READS, each read takes as long as one from a disk.
ssize_t pread64(int file, void *buffer, size_t count, off64_t offset) {
    if (getenv("SHIM_SLOW_READS")) usleep(500);
    return syscall(SYS_pread64, file, buffer, count, offset);
}

// SHIM_ADDRESS_GIB limits the address space.
__attribute__((constructor)) static void limit_addresses(void) {
    const char *gib = getenv("SHIM_ADDRESS_GIB");
    if (gib) setrlimit(RLIMIT_AS, &(struct rlimit){atol(gib) << 30, atol(gib) << 30});
}

// SHIM_THREADS limits the threads, as only root could with a control group.
int pthread_create(pthread_t *id, const pthread_attr_t *how, void *(*run)(void *), void *argument) {
    const char *limit = getenv("SHIM_THREADS");
    struct stat tasks;
    if (limit && !stat("/proc/self/task", &tasks) && tasks.st_nlink - 2 >= atol(limit)) {
        return EAGAIN;
    }
    typeof(pthread_create) *create = dlsym(RTLD_NEXT, "pthread_create");
    return create(id, how, run, argument);
}

// SHIM_CLOCK has the seconds by which the wall clock is ahead.
int clock_gettime(clockid_t clock, struct timespec *time) {
    if (syscall(SYS_clock_gettime, clock, time) < 0) return -1;
    if (clock == CLOCK_REALTIME) time->tv_sec += setting("SHIM_CLOCK");
    return 0;
}

// Connects from the loopback address SHIM_SOURCE.
int connect(int socket, const struct sockaddr *to, socklen_t length) {
    const char *source = getenv("SHIM_SOURCE");
    if (source && to->sa_family == AF_INET) {
        struct sockaddr_in from = {.sin_family = AF_INET, .sin_addr.s_addr = inet_addr(source)};
        if (bind(socket, (struct sockaddr *)&from, sizeof from) < 0) return -1;
    }
    return syscall(SYS_connect, socket, to, length);
}
