/* The C client's program for main.py. */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <zookeeper.h>

static void report(zhandle_t *zh, int type, int state, const char *path, void *context) {
  if (type != ZOO_SESSION_EVENT) dprintf(STDOUT_FILENO, "event %s\n", path);
}

static const char *below(const char *root, const char *name) {
  static char path[256];
  snprintf(path, sizeof path, "%s/%s", root, name);
  return path;
}

static void expect(int wanted, int code) {
  if (code == wanted) return;
  fprintf(stderr, "unexpected result: %s\n", zerror(code));
  exit(1);
}

int main(int argc, char **argv) {
  if (argc != 4 || sasl_client_init(NULL) != SASL_OK) return 2;
  int uses_sasl = strcmp(argv[2], "sasl") == 0;
  zoo_sasl_params_t login = {"zookeeper", "zk-sasl-md5", "DIGEST-MD5", zoo_sasl_make_basic_callbacks("bob", NULL, "password")};
  zhandle_t *zh = zookeeper_init_sasl(argv[1], report, 30000, NULL, NULL, 0, NULL, uses_sasl ? &login : NULL);
  if (!zh) return 1;
  while (zoo_state(zh) != ZOO_CONNECTED_STATE) usleep(10000);
  if (!uses_sasl) expect(ZOK, zoo_add_auth(zh, "digest", "bob:secret", strlen("bob:secret"), NULL, NULL));

  const char *root = argv[3], *names[] = {"data", "deleted", "revoked", "later"};
  for (size_t at = 0; at < sizeof names / sizeof *names; at++) {
    char data[8];
    int length = sizeof data;
    expect(ZOK, zoo_get(zh, below(root, names[at]), 1, data, &length, NULL));
  }
  struct String_vector children;
  expect(ZNONODE, zoo_exists(zh, below(root, "created"), 1, NULL));
  expect(ZOK, zoo_get_children(zh, below(root, "children"), 1, &children));
  dprintf(STDOUT_FILENO, "ready\n");
  while (getchar() != EOF) {}
  return 0;
}
