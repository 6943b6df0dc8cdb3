// An LD_PRELOAD library that gives one process a faulty disk or a wrong wall clock.
//
// CHAOS_CONTROL names a file that holds a `struct control`, which the runner changes while the
// process runs. Only files below the directory CHAOS_DATA are affected.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// The order of the fields is that of `Setting` in shim.rs.
static volatile struct control {
    int64_t sync_delay_ms, sync_error, write_error, clock_jump_s, affected_calls;
} *control;

static const char *data;
static int (*real_clock_gettime)(clockid_t, struct timespec *);

__attribute__((constructor)) static void start(void) {
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    const char *path = getenv("CHAOS_CONTROL");
    data = getenv("CHAOS_DATA");
    int fd = path && data ? open(path, O_RDWR) : -1;
    void *mapped = mmap(NULL, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (mapped == MAP_FAILED) {
        perror("cannot map CHAOS_CONTROL");
        _exit(2);
    }
    close(fd);
    control = mapped;
}

static void count(void) {
    __atomic_fetch_add(&control->affected_calls, 1, __ATOMIC_RELAXED);
}

// Returns 1 and counts the call if the file is one of the process's data files.
static int affects(int fd) {
    char link[32], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) < 0 || strncmp(path, data, strlen(data)) != 0) {
        return 0;
    }
    count();
    return 1;
}

static int sync_file(long call, int fd) {
    int64_t delay_ms = control ? control->sync_delay_ms : 0;
    int error = control ? control->sync_error : 0;
    if ((delay_ms || error) && affects(fd)) {
        struct timespec delay = {delay_ms / 1000, delay_ms % 1000 * 1000000};
        nanosleep(&delay, NULL);
        if (error) {
            errno = error;
            return -1;
        }
    }
    return syscall(call, fd);
}

static int write_fails(int fd) {
    int error = control ? control->write_error : 0;
    if (error && affects(fd)) {
        errno = error;
        return 1;
    }
    return 0;
}

int fsync(int fd) { return sync_file(SYS_fsync, fd); }

int fdatasync(int fd) { return sync_file(SYS_fdatasync, fd); }

ssize_t write(int fd, const void *bytes, size_t length) {
    return write_fails(fd) ? -1 : syscall(SYS_write, fd, bytes, length);
}

ssize_t pwrite64(int fd, const void *bytes, size_t length, off64_t offset) {
    return write_fails(fd) ? -1 : syscall(SYS_pwrite64, fd, bytes, length, offset);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = real_clock_gettime ? real_clock_gettime(clock, time)
                                    : syscall(SYS_clock_gettime, clock, time);
    int64_t jump_s = control ? control->clock_jump_s : 0;
    if (result == 0 && jump_s && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        time->tv_sec += jump_s;
        count();
    }
    return result;
}
