/* An LD_PRELOAD layer whose fdatasync does not return while the file that HANG_WHILE names exists. */
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
    while (access(getenv("HANG_WHILE"), F_OK) == 0) {
        usleep(10000);
    }
    return syscall(SYS_fdatasync, file);
}
