/* PLAIN SECURE NODE: makes a node after a login at the first address, and changes it with a certificate at the second.
 * No function of the library takes both. Certificates and password are in the current folder. */
#include <stdlib.h>
#include <unistd.h>
#include <zookeeper.h>

static zhandle_t *connected(zhandle_t *zh) {
  while (zh && zoo_state(zh) != ZOO_CONNECTED_STATE) usleep(10000);
  return zh;
}

static void must(const char *what, int code) {
  if (code == ZOK) return;
  fprintf(stderr, "%s: %s\n", what, zerror(code));
  exit(1);
}

int main(int argc, char **argv) {
  if (argc != 4 || sasl_client_init(NULL) != SASL_OK) return 2;
  alarm(90);
  zoo_sasl_params_t login = {"zookeeper", "zk-sasl-md5", "DIGEST-MD5", zoo_sasl_make_basic_callbacks("bob", NULL, "password")};
  zhandle_t *bob = connected(zookeeper_init_sasl(argv[1], NULL, 40000, NULL, NULL, 0, NULL, &login));
  struct ACL owners[] = {{ZOO_PERM_ALL, {"auth", ""}}, {ZOO_PERM_ALL, {"x509", "CN=app"}}};
  must("create", zoo_create(bob, argv[3], "", 0, &(struct ACL_vector){2, owners}, 0, NULL, 0));
  zhandle_t *app = connected(zookeeper_init_ssl(argv[2], "ca.pem,app.pem,app.key,none", NULL, 40000, NULL, NULL, 0));
  must("set", zoo_set(app, argv[3], "x", 1, 0));
  zookeeper_close(bob);
  zookeeper_close(app);
  return 0;
}
