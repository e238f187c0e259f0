# The configuration of all nodes. docs/reference/settings.md describes the keys. Change it in the
# directory of "liana deploy", and then run "liana deploy install". The addresses are flags in lianad.env.
tls:
  cert: /etc/liana/node.pem
  key: /etc/liana/node.key
auth:
  initial_keys_file: /etc/liana/keys.json
cluster:
  tls:
    cert: /etc/liana/node.pem
    key: /etc/liana/node.key
    ca: /etc/liana/ca.pem
