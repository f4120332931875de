# For each procedure of the page, before_NAME pays and causes the disaster, and after_NAME checks the result.
# between_NAME runs between two blocks of commands.

# Pays in the cluster $1 through the port $2, with the id $3, from ledger 1 to ledger 2 in another group.
pay() { PAID=$(books pay $1 $2 $3 1 1 2 2 3 4); }
# Checks that the cluster $1 at the port $2 has $3 payments, and that it takes another.
has() { books has $1 $2 2 ${3}0; books has $1 $2 4 ${3}0; pay $1 $2 9$3; }
# Waits until the store in the folder $1 has a moment after the last payment. Names count backwards.
backed_up() {
  until python3 -c "import glob, sys; sys.exit(all(2**64 - 1 - int(name[-20:]) < $PAID for name in glob.glob('$1/v2/moments/*/' + '[0-9]' * 20)))"; do sleep 0.2; done
}
lose() { kill -9 ${PID[$1]}; wait ${PID[$1]} || true; rm -r $2; }
lose_all() { for n in 1 2 3; do lose $n node-$n; done; }
first_payment() { books open 7 3001 1 1 2; books open 7 3001 2 3 4; pay 7 3001 1; backed_up store; }
# Checks that the backup in the folder $1 has $2 payments, by restoring it with further flags.
restores() {
  backed_up $1
  quorate restore --from file://$PWD/$1 --cluster 77 --node 1 --nodes 1=127.0.0.1:4077 --data-dir check "${@:3}"
  quorate start --data-dir check --cluster 77 --tigerbeetle 127.0.0.1:3077 "${@:3}" &
  has 77 3077 $2
}

before_one_disk() { first_payment; lose 3 node-3; pay 7 3001 2; }
after_one_disk() { lose 1 node-1; has 7 3003 2; restores store 3; }

before_one_node() { before_one_disk; }
after_one_node() { lose 1 node-1; has 7 3004 2; restores store 3; }

# The survivor lacks a payment that the store has.
before_most_disks() {
  first_payment; quorate status --until healthy
  stop 1; pay 7 3002 2; backed_up store; lose 2 node-2; lose 3 node-3; start 1
  until "$QUORATE_BINARY" status | grep '^node 1'; do sleep 1; done
}
after_most_disks() { has 7 3002 1; restores store-2 2; }

before_all_disks() { first_payment; lose_all; }
after_all_disks() { has 8 3002 1; restores store-8 2; }

before_wrong_bookings() { first_payment; GOOD=$PAID; pay 7 3001 2; backed_up store; }
after_wrong_bookings() {
  quorate balance 2 --cluster 8 --addresses 127.0.0.1:4011 --output json | grep '"credits_posted": *"\?10\b'
  has 7 3001 2
}

before_the_store() {
  first_payment; mv store gone; pay 7 3001 2
  until "$QUORATE_BINARY" status | grep '^degraded'; do sleep 1; done
}
after_the_store() { has 7 3001 2; restores store-2 3; }

before_the_keys() {
  first_payment
  quorate keys new old.keys
  for n in 1 2 3; do stop $n; done
  for n in 1 2 3; do start $n --keys file:old.keys; done
  quorate status --until healthy
  rm old.keys
  pay 7 3001 2
}
after_the_keys() { has 7 3001 2; restores store-2 3 --keys file:new.keys; }

before_a_site_with_a_standby() { first_payment; }
between_a_site_with_a_standby() {
  for n in 1 2 3; do until [ -e standby-$n/restore.json ]; do sleep 0.2; done; done
  pay 7 3001 2; backed_up store; lose_all
}
after_a_site_with_a_standby() { has 8 3012 2; restores store-8 3; }

# Pays from de, whose cluster is $1, to us with the id $2.
pay_abroad() { PAID=$(books pay $1 3001 $2 4900978 1 1001 1000840 2049 2); }
# Makes two payments, of which the backup of the cluster $1 has only the first, and loses that cluster.
lose_second_payment() {
  books open 49 3001 4900978 1 9 1001 2001; books open 1 3002 1000840 2 9 1049 2049
  pay_abroad 49 1; books has 1 3002 2 10
  local store=store-${CLUSTER[$1]}
  backed_up $store; stop $1; cp -a $store older; start $1
  pay_abroad 49 2; books has 1 3002 2 20
  lose $1 $1; rm -r $store; mv older $store
}

before_a_region() { lose_second_payment de; }
after_a_region() {
  books has 1 3002 9 -10
  pay_abroad 50 3
  books has 50 3001 1001 20; books has 1 3002 2049 -20; books has 1 3002 2 30
}

before_a_decision_cluster() { lose_second_payment north; }
after_a_decision_cluster() { pay_abroad 49 3; books has 49 3001 1001 30; books has 1 3002 2049 -30; books has 1 3002 9 0; }

before_a_region_and_its_store() { lose_second_payment de; rm -r store-49; }
after_a_region_and_its_store() {
  books pay 1 3002 3 1000840 2 9 1000840 9 2
  books has 1 3002 2049 -20
  quorate status --cluster 1 --addresses 127.0.0.1:4002 --until healthy
}
