/*
 * A preload library that gives a process the network and disk of a cloud. netem would do for the network, but needs root and a
 * kernel module, and a proxy written for Node.js cannot keep time below a millisecond.
 *
 * DELAYS_FILE holds two 32-bit integers, in microseconds: the round-trip time, and the minimum duration of a sync. The benchmark
 * changes them while the processes run. A write to a TCP socket returns at once, and a thread sends it half a round trip later.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define NEXT(function) ((typeof(&function))dlsym(RTLD_NEXT, #function))

static constexpr unsigned QUEUE_SLOTS = 4096;

struct delays {
  uint32_t round_trip_us;
  uint32_t sync_us;
};

struct delayed_write {
  uint64_t due_ns;
  /* A duplicate, so that the socket outlives a close() by its owner. */
  int socket;
  size_t length;
  char *bytes;
};

static const volatile struct delays *delays;
static ssize_t (*real_write)(int, const void *, size_t);
static ssize_t (*real_writev)(int, const struct iovec *, int);
static int (*real_fdatasync)(int);

/* A ring with one consumer. All writes have the same delay, so it is in the order of their deadlines. */
static struct delayed_write queue[QUEUE_SLOTS];
static atomic_uint enqueued, delivered;
static sem_t free_slots, filled_slots;
static pthread_mutex_t producer = PTHREAD_MUTEX_INITIALIZER;

static uint64_t now_ns() {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return (uint64_t)time.tv_sec * 1000000000 + time.tv_nsec;
}

static void wait_until(uint64_t due_ns) {
  const struct timespec due = {.tv_sec = due_ns / 1000000000, .tv_nsec = due_ns % 1000000000};
  while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &due, nullptr) == EINTR) continue;
}

static void send_all(const struct delayed_write *pending) {
  struct pollfd writable = {.fd = pending->socket, .events = POLLOUT};
  size_t offset = 0;
  while (offset < pending->length) {
    const ssize_t count = send(pending->socket, pending->bytes + offset, pending->length - offset, MSG_NOSIGNAL);
    if (count >= 0) offset += count;
    else if (errno == EAGAIN || errno == EINTR) poll(&writable, 1, -1);
    else return;
  }
}

static void *run_sender(void *argument) {
  /* Linux otherwise lets each sleep end up to 50 microseconds late. */
  prctl(PR_SET_TIMERSLACK, 1);
  for (;;) {
    if (sem_wait(&filled_slots) != 0) continue;
    const struct delayed_write *pending = &queue[delivered % QUEUE_SLOTS];
    wait_until(pending->due_ns);
    send_all(pending);
    close(pending->socket);
    free(pending->bytes);
    delivered++;
    sem_post(&free_slots);
  }
  return argument;
}

[[gnu::constructor]] static void initialize() {
  real_write = NEXT(write);
  real_writev = NEXT(writev);
  real_fdatasync = NEXT(fdatasync);
  const int file = open(getenv("DELAYS_FILE"), O_RDONLY);
  delays = mmap(nullptr, sizeof(struct delays), PROT_READ, MAP_SHARED, file, 0);
  if (delays == MAP_FAILED) abort();
  close(file);
  sem_init(&free_slots, 0, QUEUE_SLOTS);
  sem_init(&filled_slots, 0, 0);
  pthread_t sender;
  pthread_create(&sender, nullptr, run_sender, nullptr);
}

/* A write must not overtake earlier ones, even if the delay has been turned off since. */
static bool must_delay(int descriptor) {
  if (delays->round_trip_us == 0 && enqueued == delivered) return false;
  int protocol;
  socklen_t length = sizeof protocol;
  return getsockopt(descriptor, SOL_SOCKET, SO_PROTOCOL, &protocol, &length) == 0 && protocol == IPPROTO_TCP;
}

ssize_t writev(int descriptor, const struct iovec *buffers, int count) {
  if (!must_delay(descriptor)) return real_writev(descriptor, buffers, count);
  struct delayed_write pending = {.due_ns = now_ns() + 500 * (uint64_t)delays->round_trip_us, .socket = dup(descriptor)};
  for (int at = 0; at < count; at++) {
    pending.bytes = realloc(pending.bytes, pending.length + buffers[at].iov_len + 1);
    memcpy(pending.bytes + pending.length, buffers[at].iov_base, buffers[at].iov_len);
    pending.length += buffers[at].iov_len;
  }
  while (sem_wait(&free_slots) != 0) continue;
  pthread_mutex_lock(&producer);
  queue[enqueued++ % QUEUE_SLOTS] = pending;
  pthread_mutex_unlock(&producer);
  sem_post(&filled_slots);
  return pending.length;
}

ssize_t write(int descriptor, const void *bytes, size_t length) {
  if (!must_delay(descriptor)) return real_write(descriptor, bytes, length);
  return writev(descriptor, &(struct iovec){.iov_base = (void *)bytes, .iov_len = length}, 1);
}

int fdatasync(int descriptor) {
  const uint64_t due_ns = now_ns() + 1000 * (uint64_t)delays->sync_us;
  const int status = real_fdatasync(descriptor);
  if (status == 0 && delays->sync_us > 0) wait_until(due_ns);
  return status;
}
