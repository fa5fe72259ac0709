"""Networks, gateways and encryption, with real agents whose guests are network namespaces."""
