# A guest that is only a boot sector. It boots at once, and halts between writes.
#
# Each boot takes the first empty sector of its disk and signs it about five times a second. oracle.py judges the
# sectors. After each write the guest prints `=BOOT:COUNT` to its serial port. Like a real operating system, it obeys
# the power button and releases devices that are being unplugged. The port numbers are those of QEMU's q35 machine.

        .code16
        .intel_syntax noprefix
        .globl _start

        # The signature, and the buffer for reading.
        .equ boot, 0x8000               # a random number that identifies this boot
        .equ count, boot + 4            # the number of its writes
        .equ previous, boot + 8         # `boot` and `count` of the sector before, as this boot found them
        .equ surprises, boot + 16       # how often this boot did not read back its own last write
        .equ buffer, 0x8200

        .equ SERIAL_VECTOR, 12 * 4
        .equ PIC, 0x20
        .equ SERIAL, 0x3f8
        .equ POWER_STATUS, 0x600
        .equ POWER_ENABLE, 0x602
        .equ POWER_CONTROL, 0x604
        .equ UNPLUG_REQUESTS, 0xcc4
        .equ UNPLUG_EJECT, 0xcc8
        .equ UNPLUG_BUS, 0xcd0

_start:
        xor     ax, ax
        mov     ds, ax
        mov     es, ax
        mov     ss, ax
        mov     sp, 0x7c00
        cld
        mov     [drive], dl
        mov     di, boot
        mov     cx, 512
        rep stosb
        mov     dword ptr [SERIAL_VECTOR], offset nap
        in      al, PIC + 1
        and     al, ~0x10
        out     PIC + 1, al
        mov     dx, POWER_ENABLE
        mov     ax, 0x100
        out     dx, ax
        sti

find_empty_sector:
        inc     word ptr [sector]
        call    read
        cmp     dword ptr [buffer], 0
        je      1f
        mov     di, previous
        movsd
        movsd
        jmp     find_empty_sector
1:      rdrand  eax
        or      al, 1
        mov     [boot], eax

sign:
        inc     dword ptr [count]
        mov     ax, 0x4300
        mov     bx, boot
        call    transfer
        mov     si, boot
        mov     al, '='
        call    print
        mov     al, ':'
        call    print
        mov     al, '\n'
        out     dx, al

        hlt
        hlt

        mov     dx, POWER_STATUS
        in      ax, dx
        test    ah, 1
        jz      1f
        mov     dx, POWER_CONTROL
        mov     ax, 0x2000
        out     dx, ax

1:      mov     ecx, 32
1:      mov     dx, UNPLUG_BUS
        lea     eax, [ecx - 1]
        out     dx, eax
        mov     dx, UNPLUG_REQUESTS
        in      eax, dx
        test    eax, eax
        jz      2f
        mov     dx, UNPLUG_EJECT
        out     dx, eax
2:      loop    1b

        call    read
        mov     di, boot
        mov     cx, 8
        repe cmpsb
        je      sign
        inc     dword ptr [surprises]
        jmp     sign

# Reads this boot's sector, and points si at it.
read:
        mov     ax, 0x4200
        mov     bx, buffer
# Repeats the BIOS function ax on the memory at bx until it succeeds.
transfer:
        mov     [memory], bx
        mov     byte ptr [packet + 2], 1
        pusha
        cli
        mov     cl, [boot]              # zero during the search for a sector, which must be quick
        mov     [may_nap], cl
        call    request_nap
        mov     si, offset packet
        mov     dl, [drive]
        int     0x13
        popa
        mov     byte ptr [may_nap], 0
        sti
        jc      transfer
        mov     si, bx
        ret

# Prints the character al, and the 32-bit number at si in hex. Advances si.
print:
        mov     dx, SERIAL
        out     dx, al
        lodsd
        mov     ebx, eax
        mov     cx, 8
1:      rol     ebx, 4
        mov     al, bl
        and     al, 15
        cmp     al, 10
        sbb     al, 0x69
        das
        out     dx, al
        loop    1b
        ret

# The BIOS waits for the disk in a busy loop that briefly enables interrupts. During a request, the serial port's
# interrupt is always pending, and this handler halts until the next timer tick. It returns with interrupts disabled,
# so that the BIOS gets to check the request.
nap:
        pusha
        mov     al, 0x20
        out     PIC, al
        cmp     byte ptr cs:[may_nap], 0
        je      1f
        sti
        hlt
        cli
        call    request_nap
        mov     bp, sp
        and     word ptr [bp + 20], ~0x200
1:      popa
        iret

# Raises the serial port's interrupt for an empty transmitter.
request_nap:
        pusha
        mov     dx, SERIAL + 1
        mov     al, 2
        out     dx, al
        mov     al, 0
        out     dx, al
        popa
        ret

may_nap: .byte  0
drive:  .byte   0
packet: .byte   16, 0
        .word   1
memory: .word   0, 0
sector: .quad   0

        # No partitions.
        .org    0x1be
        .org    0x1fe
        .word   0xaa55
