/*
 * Preloaded into keepalived, whose health checks do not start on a kernel without IPVS. There it falls back to the
 * socket options of IPVS, and these functions report success for them.
 */

#define _GNU_SOURCE
#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

/* IP_VS_BASE_CTL and IP_VS_SO_SET_MAX of <linux/ip_vs.h>. */
enum { FIRST_OPTION = 1152, LAST_OPTION = FIRST_OPTION + 15 };

static int is_for_ipvs(int level, int option)
{
    return level == IPPROTO_IP && option >= FIRST_OPTION && option <= LAST_OPTION;
}

int getsockopt(int socket, int level, int option, void *value, socklen_t *length)
{
    return is_for_ipvs(level, option) ? 0 : syscall(SYS_getsockopt, socket, level, option, value, length);
}

int setsockopt(int socket, int level, int option, const void *value, socklen_t length)
{
    return is_for_ipvs(level, option) ? 0 : syscall(SYS_setsockopt, socket, level, option, value, length);
}
