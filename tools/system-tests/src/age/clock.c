// Shifts the clocks of the process into which it is preloaded. The file named by SHIFTS_FILE holds the current shifts,
// which another process increases. clock.rs describes them.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

struct shifts {
    int64_t running_seconds, stopped_seconds;
};

static const struct shifts none;
static const volatile struct shifts *shifts = &none;

__attribute__((constructor)) static void begin(void) {
    int file = open(getenv("SHIFTS_FILE"), O_RDONLY);
    shifts = mmap(NULL, sizeof none, PROT_READ, MAP_SHARED, file, 0);
    if (shifts == MAP_FAILED) abort();
    close(file);
}

static int64_t shift_of(clockid_t clock) {
    if (clock == CLOCK_REALTIME || clock == CLOCK_BOOTTIME) return shifts->running_seconds + shifts->stopped_seconds;
    return clock == CLOCK_MONOTONIC ? shifts->running_seconds : 0;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, time);
    if (result == 0) time->tv_sec += shift_of(clock);
    return result;
}

// Rust's threads wait until a time of the monotonic clock, which the kernel needs without the shift.
long syscall(long number, ...) {
    static long (*real)(long, ...);
    if (!real) real = dlsym(RTLD_NEXT, "syscall");
    long words[6];
    va_list list;
    va_start(list, number);
    for (int place = 0; place < 6; place++) words[place] = va_arg(list, long);
    va_end(list);
    struct timespec deadline;
    if (number == SYS_futex && ((int)words[1] & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET && words[3]) {
        deadline = *(const struct timespec *)words[3];
        deadline.tv_sec -= shift_of(CLOCK_MONOTONIC);
        if (deadline.tv_sec < 0) deadline.tv_sec = 0;
        words[3] = (long)&deadline;
    }
    return real(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}
