// Makes the process ill into which it is preloaded. The file named by AILMENTS_FILE holds the current values, which
// another process changes. ailments.rs describes them.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

struct ailments {
    int64_t clock_seconds, sync_ms, disk_hangs, output_hangs, leaked_bytes;
};

static const struct ailments none;
static const volatile struct ailments *now = &none;

static void wait_while(const volatile int64_t *flag) {
    while (*flag) usleep(10000);
}

static void *leak(void *memory) {
    for (int64_t held = 0;; usleep(50000)) {
        int64_t wanted = now->leaked_bytes;
        if (wanted == held) continue;
        if (held) munmap(memory, held);
        held = wanted;
        if (held) memory = mmap(NULL, held, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_POPULATE, -1, 0);
    }
    return NULL;
}

__attribute__((constructor)) static void begin(void) {
    int file = open(getenv("AILMENTS_FILE"), O_RDONLY);
    void *shared = mmap(NULL, sizeof none, PROT_READ, MAP_SHARED, file, 0);
    pthread_t thread;
    if (shared == MAP_FAILED) abort();
    now = shared;
    close(file);
    if (pthread_create(&thread, NULL, leak, NULL)) abort();
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) time->tv_sec += now->clock_seconds;
    return result;
}

static int slowly(long call, int file) {
    wait_while(&now->disk_hangs);
    if (now->sync_ms) usleep(now->sync_ms * 1000);
    return syscall(call, file);
}

int fsync(int file) { return slowly(SYS_fsync, file); }

int fdatasync(int file) { return slowly(SYS_fdatasync, file); }

ssize_t write(int file, const void *bytes, size_t count) {
    if (file == STDERR_FILENO) wait_while(&now->output_hangs);
    return syscall(SYS_write, file, bytes, count);
}
