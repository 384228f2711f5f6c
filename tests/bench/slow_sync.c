/* A slow disk, by LD_PRELOAD: every sync is carried out, and returns no earlier than SLOW_SYNC_MS after it began.
 *
 * Syncs of different threads overlap without limit, as on a network disk with a deep queue. Only calls through the C library
 * are seen: not raw system calls, io_uring, or writes to a file opened with O_DSYNC.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_S 1000000000LL

static long long delay_ns;

__attribute__((constructor)) static void read_delay(void) {
  const char *text = getenv("SLOW_SYNC_MS");
  char *end = nullptr;
  long ms = text ? strtol(text, &end, 10) : 0;
  if (ms < 1 || ms > 60000 || *end) {
    fputs("slow-sync: SLOW_SYNC_MS must be a number of milliseconds from 1 to 60000\n", stderr);
    _exit(2);
  }
  delay_ns = ms * 1000000LL;
}

static int slow_call(long number, long first, long second, long third) {
  struct timespec until;
  clock_gettime(CLOCK_MONOTONIC, &until);
  long long ns = until.tv_nsec + delay_ns;
  until.tv_sec += ns / NS_PER_S;
  until.tv_nsec = ns % NS_PER_S;
  int result = syscall(number, first, second, third);
  /* clock_nanosleep returns its error, so errno stays that of the sync. */
  while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &until, nullptr) == EINTR) {
  }
  return result;
}

int fsync(int fd) { return slow_call(SYS_fsync, fd, 0, 0); }

int fdatasync(int fd) { return slow_call(SYS_fdatasync, fd, 0, 0); }

int syncfs(int fd) { return slow_call(SYS_syncfs, fd, 0, 0); }

/* Kafka's indexes are mapped files. */
int msync(void *address, size_t length, int flags) {
  return flags & MS_SYNC ? slow_call(SYS_msync, (long)address, length, flags) : syscall(SYS_msync, address, length, flags);
}
