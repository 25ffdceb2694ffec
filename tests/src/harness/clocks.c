/* Loaded into a node with LD_PRELOAD: changes the clocks that the process reads, as the file
 * CARILLON_TEST_CLOCK says. clocks.rs writes that file. The monotonic clock stays as it is. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define SECOND_NS 1000000000LL

struct fault {
    int64_t since_ms, shift_ms, drift_percent, slept_ms;
};

/* The writer fills the unused slot and then switches, so a reader never sees half a change. */
struct file {
    int64_t slot;
    struct fault faults[2];
};

static const volatile struct file *file;
static int (*real_clock_gettime)(clockid_t, struct timespec *);

__attribute__((constructor)) static void load(void) {
    const char *path = getenv("CARILLON_TEST_CLOCK");
    int descriptor = path ? open(path, O_RDONLY) : -1;
    void *mapped = mmap(NULL, sizeof *file, PROT_READ, MAP_SHARED, descriptor, 0);
    if (mapped == MAP_FAILED) abort();
    close(descriptor);
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    file = mapped;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    /* The allocator reads clocks before `load` has run. */
    if (!file) return syscall(SYS_clock_gettime, clock, time);
    int status = real_clock_gettime(clock, time);
    if (status != 0 || (clock != CLOCK_REALTIME && clock != CLOCK_BOOTTIME)) return status;
    struct fault fault = file->faults[__atomic_load_n(&file->slot, __ATOMIC_ACQUIRE)];
    int64_t ns = time->tv_sec * SECOND_NS + time->tv_nsec;
    if (clock == CLOCK_REALTIME) {
        ns += (ns - fault.since_ms * 1000000) / 100 * fault.drift_percent + fault.shift_ms * 1000000;
    } else {
        ns += fault.slept_ms * 1000000;
    }
    time->tv_sec = ns / SECOND_NS;
    time->tv_nsec = ns % SECOND_NS;
    return 0;
}
