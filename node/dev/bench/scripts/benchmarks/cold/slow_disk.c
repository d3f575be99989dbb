// slow_disk IMAGE CHANGES FILE MICROSECONDS: mounts a view of IMAGE on FILE, for a loop device.
//
// Each read is answered after that time, and any number of them wait at once. Writes go to the new
// file CHANGES, so IMAGE stays as it is. They are neither delayed nor synced.
// It prints a line once FILE is mounted, and ends when that is unmounted.

#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/fuse.h>
#include <poll.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum { BLOCK = 4096, MOST_BLOCKS = 256, QUEUE = 4096, SECOND = 1000000000 };

static int fuse, changes;
static uint64_t size;
static int64_t delay;
static char *image_bytes, *changed_bytes;
static bool *is_changed;

// All reads wait equally long, so the first is due first.
static struct waiting {
    uint64_t id, offset, size;
    int64_t due;
} queue[QUEUE];
static uint64_t head, tail;

static int64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (int64_t)time.tv_sec * SECOND + time.tv_nsec;
}

// The first part is left free for the header.
static void send_parts(uint64_t id, int error, struct iovec *parts, int count) {
    struct fuse_out_header header = {.unique = id, .error = -error};
    parts[0] = (struct iovec){&header, sizeof header};
    for (int at = 0; at < count; at++) header.len += parts[at].iov_len;
    if (writev(fuse, parts, count) < 0 && errno != ENOENT) err(1, "cannot reply");
}

static void reply(uint64_t id, int error, void *body, size_t length) {
    struct iovec parts[2] = {[1] = {body, length}};
    send_parts(id, error, parts, error ? 1 : 2);
}

static bool is_whole_blocks(uint64_t offset, uint64_t length) {
    return (offset | length) % BLOCK == 0 && length <= MOST_BLOCKS * BLOCK &&
           offset + length <= size;
}

static void finish_read(const struct waiting *read) {
    struct iovec parts[1 + MOST_BLOCKS];
    int count = 1;
    for (uint64_t at = read->offset; at < read->offset + read->size; at += BLOCK) {
        char *bytes = is_changed[at / BLOCK] ? changed_bytes : image_bytes;
        parts[count++] = (struct iovec){bytes + at, BLOCK};
    }
    send_parts(read->id, 0, parts, count);
}

static int store(const struct fuse_write_in *in) {
    if (!is_whole_blocks(in->offset, in->size)) return EINVAL;
    if (pwrite(changes, in + 1, in->size, in->offset) != in->size) return EIO;
    for (uint64_t at = 0; at < in->size; at += BLOCK) is_changed[(in->offset + at) / BLOCK] = true;
    return 0;
}

static void handle(const struct fuse_in_header *request) {
    const void *body = request + 1;
    uint64_t id = request->unique;
    switch (request->opcode) {
    case FUSE_INIT: {
        struct fuse_init_out out = {
            .major = FUSE_KERNEL_VERSION,
            .minor = FUSE_KERNEL_MINOR_VERSION,
            .flags = FUSE_ASYNC_READ | FUSE_ASYNC_DIO | FUSE_BIG_WRITES | FUSE_MAX_PAGES,
            .max_background = QUEUE / 2,
            .congestion_threshold = QUEUE / 2,
            .max_write = MOST_BLOCKS * BLOCK,
            .max_pages = MOST_BLOCKS * BLOCK / getpagesize(),
        };
        reply(id, 0, &out, sizeof out);
        break;
    }
    case FUSE_GETATTR: {
        struct fuse_attr attr = {.ino = 1, .size = size, .mode = S_IFREG | 0600, .nlink = 1};
        struct fuse_attr_out out = {.attr_valid = 86400, .attr = attr};
        reply(id, 0, &out, sizeof out);
        break;
    }
    case FUSE_OPEN:
        reply(id, 0, &(struct fuse_open_out){0}, sizeof(struct fuse_open_out));
        break;
    case FUSE_READ: {
        const struct fuse_read_in *in = body;
        if (is_whole_blocks(in->offset, in->size) && tail - head < QUEUE)
            queue[tail++ % QUEUE] = (struct waiting){id, in->offset, in->size, now() + delay};
        else
            reply(id, EINVAL, NULL, 0);
        break;
    }
    case FUSE_WRITE: {
        const struct fuse_write_in *in = body;
        struct fuse_write_out out = {.size = in->size};
        reply(id, store(in), &out, sizeof out);
        break;
    }
    case FUSE_FORGET:
    case FUSE_BATCH_FORGET:
    case FUSE_INTERRUPT:
        break;
    default:
        // The kernel takes this as the success of a sync.
        reply(id, ENOSYS, NULL, 0);
    }
}

static void serve(void) {
    static uint64_t request[(MOST_BLOCKS + 1) * BLOCK / sizeof(uint64_t)];
    for (;;) {
        int64_t left = 0;
        while (head < tail && (left = queue[head % QUEUE].due - now()) <= 0)
            finish_read(&queue[head++ % QUEUE]);
        if (read(fuse, request, sizeof request) > 0) {
            handle((void *)request);
        } else if (errno == EAGAIN) {
            struct timespec timeout = {left / SECOND, left % SECOND};
            struct pollfd readable = {.fd = fuse, .events = POLLIN};
            ppoll(&readable, 1, head < tail ? &timeout : NULL, NULL);
        } else if (errno == ENODEV) {
            return;
        } else if (errno != EINTR && errno != ENOENT) {
            err(1, "cannot read a request");
        }
    }
}

static int opened(const char *path, int flags) {
    int file = open(path, flags, 0600);
    if (file < 0) err(1, "cannot open %s", path);
    return file;
}

static char *mapped(int file) {
    char *bytes = mmap(NULL, size, PROT_READ, MAP_SHARED, file, 0);
    if (bytes == MAP_FAILED) err(1, "cannot map a file");
    return bytes;
}

// A read from the real disk would hold up all others.
static void preload(int image) {
    for (off_t at = 0; (at = lseek(image, at, SEEK_DATA)) >= 0;) {
        off_t end = lseek(image, at, SEEK_HOLE);
        if (mlock(image_bytes + at, end - at)) err(1, "cannot keep the image in memory");
        at = end;
    }
}

int main(int count, char **arguments) {
    if (count != 5) errx(2, "usage: slow_disk IMAGE CHANGES FILE MICROSECONDS");
    int image = opened(arguments[1], O_RDONLY);
    changes = opened(arguments[2], O_RDWR | O_CREAT | O_EXCL);
    delay = atoll(arguments[4]) * 1000;
    size = lseek(image, 0, SEEK_END);
    is_changed = calloc(size / BLOCK, sizeof(bool));
    if (!is_changed || ftruncate(changes, size)) err(1, "no room for changes");
    image_bytes = mapped(image);
    changed_bytes = mapped(changes);
    madvise(changed_bytes, size, MADV_RANDOM);
    preload(image);

    // A disk does not wait for a processor.
    if (nice(-20) == -1) warn("cannot raise the priority");
    prctl(PR_SET_TIMERSLACK, 20000);
    fuse = opened("/dev/fuse", O_RDWR | O_NONBLOCK);
    char options[80];
    snprintf(options, sizeof options, "fd=%d,rootmode=100000,user_id=0,group_id=0", fuse);
    if (mount("slow_disk", arguments[3], "fuse", MS_NOSUID | MS_NODEV, options))
        err(1, "cannot mount %s", arguments[3]);
    puts("mounted");
    fflush(stdout);
    serve();
}
