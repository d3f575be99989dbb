// Preloaded into the nodes of a cluster with faults. See shim.rs.

#include <arpa/inet.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/socket.h>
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
