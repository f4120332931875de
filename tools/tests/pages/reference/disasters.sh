# For each example of the page, prepare_NAME gives its clusters rules and evicted history, and leaves their
# files in the folder $PREPARED. resume_NAME starts a copy of them. A node on a copied folder writes nothing to its store
# until it has taken over. It then restarts without that flag, so that a procedure can use the flag again.
# For each procedure, before_NAME pays and causes the disaster, and after_NAME checks the result.
# between_NAME runs between two blocks of commands.

# A chapter leaves the disk only when no snapshot needs it.
SNAPSHOTS="--snapshot-after 2MiB --log-keep 1MiB"

# Gives the cluster $1 with the node at the port $2 rules, and 2,080,000 transfers in the ledger $3.
fill() {
  local nodes="--cluster $1 --addresses 127.0.0.1:$2"
  quorate status $nodes --until healthy
  cat > rules.toml <<END
cluster = $1
version = 1
from = 2020-01-01T00:00:00Z
[approvers]
$(for name in a b c; do echo "$name = '$(quorate rules key $name.key)'"; done)
[residency]
stores = ["file://${PWD%/*}"]
encrypted = true
[[rule]]
name = "frozen accounts"
when = { debit_marks = ["frozen"] }
refuse = true
answer = "debit_account_already_closed"
END
  for name in a b; do quorate rules sign rules.toml --key $name.key; done
  quorate rules put rules.toml $nodes
  quorate account create 5 6 --ledger $3 $nodes
  quorate rules mark frozen 6 --ledger $3 $nodes
  load 1000001 2640000 --ledger $3 $nodes
  # The remaining transfers cause a snapshot after the horizon has moved.
  until "$QUORATE_BINARY" status $nodes --output json | grep -E '"rows_below_horizon": [1-9]'; do sleep 0.2; done
  load 2640001 3080000 --ledger $3 $nodes
}
load() {
  { echo id,debit,credit,amount; seq -f %.0f,5,6,1 $1 $2; } > rows.csv
  quorate transfer load rows.csv --code 1 "${@:3}"
  rm rows.csv
}
# Waits until $2 nodes of the cluster at the port $1 have removed rows from their disks.
evicted() {
  until [ "$("$QUORATE_BINARY" status --addresses 127.0.0.1:$1 --output json | grep -cE '"rows_elsewhere": [1-9]')" -ge $2 ]; do sleep 0.5; done
}
# Stored objects never change, so the copies share them.
copy_prepared() { for path in $PREPARED/*; do case ${path##*/} in store*) cp -al $path . ;; *) cp -a --sparse=always $path . ;; esac; done; }

prepare_the_example_cluster() {
  for n in 1 2 3; do stop $n; start $n $SNAPSHOTS; done
  fill 7 4001 1; books open 7 3001 1 1 2; books open 7 3001 2 3 4; evicted 4001 3
  for n in 1 2 3; do stop $n; done
  mv node-? store region.keys $PREPARED
}
resume_the_example_cluster() {
  copy_prepared
  for n in 1 2 3; do start $n --take-over; done
  quorate status --until healthy
  for n in 1 2 3; do stop $n; start $n; done
  quorate status --until healthy
}

prepare_the_example_bank() {
  for r in de us; do stop $r; start $r $SNAPSHOTS; done
  fill 49 4001 4900978; fill 1 4002 1000840; evicted 4001 1; evicted 4002 1
  for r in de us north; do stop $r; done
  mv de us north store-* *.keys bank bank.toml $PREPARED
}
resume_the_example_bank() {
  copy_prepared
  for r in de us north; do start $r --take-over; done
  for nodes in "49 --addresses 127.0.0.1:4001" "1 --addresses 127.0.0.1:4002"; do quorate status --cluster $nodes --until healthy; done
  for r in de us north; do stop $r; start $r; done
}

# Pays in the cluster $1 through the port $2, with the id $3, from ledger 1 to ledger 2 in another group.
pay() { PAID=$(books pay $1 $2 $3 1 1 2 2 3 4); }
# Checks that the cluster $1 at the port $2 has $3 payments, its old history and its rules, and that it takes
# another payment. After an accepted loss, it must lack the old transfer.
has() { books has $1 $2 2 ${3}0; books has $1 $2 4 ${3}0; books ${HISTORY:-old} $1 $2 1; pay $1 $2 9$3; }
# Waits until the store in the folder $1 has a moment after the last payment. Names count backwards.
backed_up() {
  until python3 -c "import glob, sys; sys.exit(all(2**64 - 1 - int(name[-20:]) < $PAID for name in glob.glob('$1/v2/moments/*/' + '[0-9]' * 20)))"; do sleep 0.2; done
}
lose() { kill -9 ${PID[$1]}; wait ${PID[$1]} || true; rm -r $2; }
lose_all() { for n in 1 2 3; do lose $n node-$n; done; }
first_payment() { pay 7 3001 1; backed_up store; }
# Checks that the backup in the folder $1 has $2 payments and the old history, by restoring it.
restores() {
  backed_up $1
  quorate backup restore --store file://$PWD/$1 --cluster 77 --node 1 --nodes 1=127.0.0.1:4077 --data-dir check
  quorate start --data-dir check --cluster 77 --tigerbeetle 127.0.0.1:3077 &
  has 77 3077 $2
}
count_lost_rows() {
  ROWS=$(quorate backup accept-loss --output json | python3 -c "import json, sys; print(json.load(sys.stdin)['rows_lost'])")
  HISTORY=lost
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
after_most_disks() { rm -r store; has 7 3002 1; restores store-2 2; }

before_all_disks() { first_payment; lose_all; }
after_all_disks() { rm -r store; has 8 3002 1; restores store-8 2; }

before_wrong_bookings() { first_payment; GOOD=$PAID; pay 7 3001 2; backed_up store; }
after_wrong_bookings() {
  quorate account balance 2 --cluster 8 --addresses 127.0.0.1:4011 --output json | grep '"credits_posted": *"\?10\b'
  quorate transfer show 1000005 --cluster 8 --addresses 127.0.0.1:4011
  has 7 3001 2
}

before_the_store() {
  first_payment; mv store replica; pay 7 3001 2
  until "$QUORATE_BINARY" status | grep '^degraded'; do sleep 1; done
}
after_the_store() { rm -r replica; has 7 3001 2; restores store-2 3; }

# The nodes could rebuild the rows from their own logs, so the cluster is one that was restored without them.
# A node that still has the rows on its disk would save them, so the stores go only when all have evicted them.
before_old_rows() {
  first_payment; lose_all
  for n in 1 2 3; do
    quorate backup restore --store $STORE --from-cluster 7 --in-place --cluster 8 --node $n --nodes $NODES --data-dir node-$n
  done
  export QUORATE_CLUSTER=8
  for n in 1 2 3; do PREVIOUS=$STORE STORE=file://$PWD/store-8 start $n; done
  quorate status --until healthy; pay 8 3001 2; backed_up store-8; evicted 4001 3; rm -r store; mv store-8 lost
}
between_old_rows() { count_lost_rows; }
after_old_rows() { has 8 3001 2; restores store-2 3; }

before_the_keys() { first_payment; rm region.keys; pay 7 3001 2; }
between_the_keys() { count_lost_rows; }
after_the_keys() { rm -r store; ls lake/transfers/group=1/*/*.parquet; has 7 3001 2; restores store-2 3; }

before_a_site_with_a_standby() { first_payment; }
between_a_site_with_a_standby() {
  for n in 1 2 3; do until [ -e standby-$n/restore.json ]; do sleep 0.2; done; done
  pay 7 3001 2; backed_up store; lose_all
}
after_a_site_with_a_standby() { rm -r store; has 8 3012 2; restores store-8 3; }

# Pays from de, whose cluster is $1, to us with the id $2.
pay_abroad() { PAID=$(books pay $1 3001 $2 4900978 1 1001 1000840 2049 2); }
# Makes two payments, of which the backup of the cluster $1 has only the first, and loses that cluster.
lose_second_payment() {
  books open 49 3001 4900978 1 9 1001 2001; books open 1 3002 1000840 2 9 1049 2049
  pay_abroad 49 1; books has 1 3002 2 10
  local store=store-${CLUSTER[$1]}
  backed_up $store; stop $1; cp -al $store older; start $1
  pay_abroad 49 2; books has 1 3002 2 20
  lose $1 $1; rm -r $store; mv older $store
}

before_a_region() { lose_second_payment de; }
after_a_region() {
  rm -r store-49; books old 50 3001 4900978
  books has 1 3002 9 -10
  pay_abroad 50 3
  books has 50 3001 1001 20; books has 1 3002 2049 -20; books has 1 3002 2 30
}

before_a_decision_cluster() { lose_second_payment north; }
after_a_decision_cluster() {
  rm -r store-9001; books old 49 3001 4900978
  pay_abroad 49 3; books has 49 3001 1001 30; books has 1 3002 2049 -30; books has 1 3002 9 0
}

before_a_region_and_its_store() { lose_second_payment de; rm -r store-49; }
after_a_region_and_its_store() {
  books pay 1 3002 3 1000840 2 9 1000840 9 2
  books has 1 3002 2049 -20; books old 1 3002 1000840
  quorate status --cluster 1 --addresses 127.0.0.1:4002 --until healthy
}
