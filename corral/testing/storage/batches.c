// A guest that writes several sectors between two flushes, on each of its writable disks. It has its own virtio driver,
// because the BIOS cannot flush, and QEMU therefore syncs each write of guest.s.
//
// A batch is SECTORS sectors in a qcow2 cluster that was never written before, and a signature like those of guest.s.
// After the flush, the guest prints `SERIAL=BOOT:COUNT` to its serial port. `BOOT` is a different number for each disk.
// The guest runs in real mode, halts between requests, obeys the power button and releases unplugged disks.

#include <stdbool.h>
#include <stdint.h>

// oracle.py has the same layout. All numbers count sectors.
enum { FIRST_BATCH = 4096, BATCH_DISTANCE = 128, SECTORS = 4 };

// The ports of QEMU's q35 machine.
enum { SERIAL = 0x3f8, POWER_STATUS = 0x600, POWER_ENABLE = 0x602, POWER_CONTROL = 0x604 };
enum { UNPLUG_REQUESTS = 0xcc4, UNPLUG_EJECT = 0xcc8, UNPLUG_BUS = 0xcd0, PCI_ADDRESS = 0xcf8, PCI_DATA = 0xcfc };
enum { BUSES = 32, POWER_BUTTON = 0x100, POWER_OFF = 0x2000 };

// Virtio 1.1, sections 4.1.4 and 5.2.
enum { BLOCK_DEVICE = 0x10421af4, COMMON_CAPABILITY = 1, NOTIFY_CAPABILITY = 2, WINDOW_CAPABILITY = 5 };
enum { DEVICE_FEATURE_SELECT = 0, DEVICE_FEATURE = 4, DRIVER_FEATURE_SELECT = 8, DRIVER_FEATURE = 12, STATUS = 20 };
enum { QUEUE_SIZE = 24, QUEUE_ENABLE = 28, QUEUE_DESCRIPTORS = 32, QUEUE_DRIVER = 40, QUEUE_DEVICE = 48 };
enum { READ_ONLY = 1 << 5, CAN_FLUSH = 1 << 9, NEXT = 1, DEVICE_WRITES = 2, RING = 4 };
enum { READ = 0, WRITE = 1, FLUSH = 4, GET_ID = 8 };

struct signature {
    uint32_t boot, writes, previous_boot, previous_writes, surprises;
};

struct disk {
    _Alignas(16) struct { uint64_t address; uint32_t length; uint16_t flags, next; } descriptors[RING];
    struct { uint16_t flags, index, ring[RING], event; } available;
    volatile struct { uint16_t flags, index; uint32_t ring[RING][2]; uint16_t event; } used;
    enum { ABSENT, IGNORED, READY } state;
    uint32_t bus, window, common, notify, journal_sector, first_batch;
    struct signature signature;
    char serial[21];
};

static struct disk disks[BUSES];
static union { struct signature signature; uint32_t words[128]; } buffer;

// The boot sector loads the program from behind the journal. The image supplies the zeros of the variables.
__asm__(".section .boot, \"ax\"\n"
        ".globl _start\n"
        "_start: xor %ax, %ax; mov %ax, %ds; mov %ax, %es; mov %ax, %ss; mov $0x7c00, %esp; cld\n"
        "1: mov $2f, %si; mov $0x42, %ah; int $0x13; jc 1b\n"
        "sti; ljmp $0, $main\n"
        "2: .word 16, 48, 0x7e00, 0; .quad 2048\n"
        ".org 0x1fe; .word 0xaa55\n"
        ".text");

static void out8(uint16_t port, uint8_t value) { __asm__ volatile("outb %0, %1" ::"a"(value), "d"(port)); }
static void out16(uint16_t port, uint16_t value) { __asm__ volatile("outw %0, %1" ::"a"(value), "d"(port)); }
static void out32(uint16_t port, uint32_t value) { __asm__ volatile("outl %0, %1" ::"a"(value), "d"(port) : "memory"); }

static uint16_t in16(uint16_t port) {
    uint16_t value;
    __asm__ volatile("inw %1, %0" : "=a"(value) : "d"(port));
    return value;
}

static uint32_t in32(uint16_t port) {
    uint32_t value;
    __asm__ volatile("inl %1, %0" : "=a"(value) : "d"(port));
    return value;
}

// Halts until the next timer tick, which comes every 55 ms.
static void nap(void) { __asm__ volatile("hlt" ::: "memory"); }

static uint32_t read_config(struct disk *disk, uint32_t offset) {
    out32(PCI_ADDRESS, 1u << 31 | disk->bus << 16 | offset);
    return in32(PCI_DATA);
}

static void write_config(struct disk *disk, uint32_t offset, uint32_t value) {
    out32(PCI_ADDRESS, 1u << 31 | disk->bus << 16 | offset);
    out32(PCI_DATA, value);
}

// Points the window in the configuration space at a register, and returns the offset of the window's data. The window
// also works for a hot-plugged device, to which the BIOS has given no memory addresses.
static uint32_t select_register(struct disk *disk, uint32_t offset, uint32_t length) {
    write_config(disk, disk->window + 8, offset);
    write_config(disk, disk->window + 12, length);
    return disk->window + 16;
}

static void set(struct disk *disk, uint32_t field, uint32_t length, uint32_t value) {
    write_config(disk, select_register(disk, disk->common + field, length), value);
}

// Sends one request and waits for it. Returns whether it succeeded.
static bool request(struct disk *disk, uint32_t type, uint32_t sector, void *data, uint32_t length) {
    uint32_t header[4] = {type, 0, sector, 0};
    volatile uint8_t status = 1;
    typedef __typeof__(disk->descriptors[0]) descriptor;
    disk->descriptors[0] = (descriptor){(uintptr_t)header, sizeof header, NEXT, length ? 1 : 2};
    disk->descriptors[1] = (descriptor){(uintptr_t)data, length, NEXT | (type == WRITE ? 0 : DEVICE_WRITES), 2};
    disk->descriptors[2] = (descriptor){(uintptr_t)&status, 1, DEVICE_WRITES, 0};
    __asm__ volatile("" ::: "memory");
    disk->available.index++;
    write_config(disk, select_register(disk, disk->notify, 2), 0);
    while (disk->used.index != disk->available.index) nap();
    return status == 0;
}

static void read_sector(struct disk *disk, uint32_t sector) {
    while (!request(disk, READ, sector, &buffer, sizeof buffer)) nap();
}

// Returns false for a read-only disk.
static bool start_driver(struct disk *disk) {
    uint32_t bar = 0;
    for (uint32_t at = read_config(disk, 0x34) & 0xff, head; at; at = head >> 8 & 0xff) {
        head = read_config(disk, at);
        uint32_t type = (head & 0xff) == 9 ? head >> 24 : 0;
        if (type == COMMON_CAPABILITY) bar = read_config(disk, at + 4), disk->common = read_config(disk, at + 8);
        if (type == NOTIFY_CAPABILITY) disk->notify = read_config(disk, at + 8);
        if (type == WINDOW_CAPABILITY) disk->window = at;
    }
    write_config(disk, disk->window + 4, bar);
    set(disk, DEVICE_FEATURE_SELECT, 4, 0);
    if (read_config(disk, select_register(disk, disk->common + DEVICE_FEATURE, 4)) & READ_ONLY) return false;
    // Bus mastering on, interrupts off.
    write_config(disk, 4, (read_config(disk, 4) & 0xffff) | 0x404);
    set(disk, STATUS, 1, 0);
    set(disk, STATUS, 1, 3);
    set(disk, DRIVER_FEATURE_SELECT, 4, 0);
    set(disk, DRIVER_FEATURE, 4, CAN_FLUSH);
    set(disk, DRIVER_FEATURE_SELECT, 4, 1);
    set(disk, DRIVER_FEATURE, 4, 1);
    set(disk, STATUS, 1, 11);
    set(disk, QUEUE_SIZE, 2, RING);
    set(disk, QUEUE_DESCRIPTORS, 4, (uintptr_t)disk->descriptors);
    set(disk, QUEUE_DRIVER, 4, (uintptr_t)&disk->available);
    set(disk, QUEUE_DEVICE, 4, (uintptr_t)&disk->used);
    set(disk, QUEUE_ENABLE, 2, 1);
    set(disk, STATUS, 1, 15);
    return request(disk, GET_ID, 0, disk->serial, 20);
}

// Takes the first empty sector of the journal. Each earlier boot may have begun one batch more than it has signed.
static void begin_signature(struct disk *disk) {
    struct signature *own = &disk->signature;
    for (read_sector(disk, ++disk->journal_sector); buffer.signature.boot; read_sector(disk, ++disk->journal_sector)) {
        own->previous_boot = buffer.signature.boot;
        own->previous_writes = buffer.signature.writes;
        disk->first_batch += buffer.signature.writes + 1;
    }
    while (!own->boot) __asm__ volatile("rdrand %0" : "=r"(own->boot));
}

static void find_disks(void) {
    for (uint32_t bus = 1; bus < BUSES; bus++) {
        struct disk *disk = &disks[bus];
        disk->bus = bus;
        if (read_config(disk, 0) != BLOCK_DEVICE) {
            disk->state = ABSENT;
        } else if (disk->state == ABSENT) {
            *disk = (struct disk){.bus = bus};
            disk->state = start_driver(disk) ? READY : IGNORED;
            if (disk->state == READY) begin_signature(disk);
        }
    }
}

static void print_number(char prefix, uint32_t number) {
    out8(SERIAL, prefix);
    for (int shift = 28; shift >= 0; shift -= 4) out8(SERIAL, "0123456789ABCDEF"[number >> shift & 15]);
}

// A batch in which a request fails is not reported, and the next call repeats it.
static void write_batch(struct disk *disk) {
    struct signature next = disk->signature;
    uint32_t start = FIRST_BATCH + (disk->first_batch + next.writes++) * BATCH_DISTANCE;
    for (uint32_t sector = 0; sector < SECTORS; sector++) {
        buffer = (__typeof__(buffer)){.words = {next.boot, next.writes, sector}};
        if (!request(disk, WRITE, start + sector, &buffer, sizeof buffer)) return;
        nap();
    }
    buffer = (__typeof__(buffer)){.words = {0}};
    buffer.signature = next;
    if (!request(disk, WRITE, disk->journal_sector, &buffer, sizeof buffer) || !request(disk, FLUSH, 0, 0, 0)) return;
    for (char *letter = disk->serial; *letter; letter++) out8(SERIAL, *letter);
    print_number('=', next.boot);
    print_number(':', next.writes);
    out8(SERIAL, '\n');
    read_sector(disk, disk->journal_sector);
    next.surprises += buffer.signature.boot != next.boot || buffer.signature.writes != next.writes;
    disk->signature = next;
}

_Noreturn void main(void) {
    out16(POWER_ENABLE, POWER_BUTTON);
    for (;;) {
        find_disks();
        for (uint32_t bus = 1; bus < BUSES; bus++) {
            if (disks[bus].state == READY) write_batch(&disks[bus]);
        }
        if (in16(POWER_STATUS) & POWER_BUTTON) out16(POWER_CONTROL, POWER_OFF);
        for (uint32_t bus = 0; bus < BUSES; bus++) {
            out32(UNPLUG_BUS, bus);
            uint32_t slots = in32(UNPLUG_REQUESTS);
            if (slots) out32(UNPLUG_EJECT, slots);
        }
    }
}
