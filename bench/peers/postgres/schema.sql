-- Double entry as it is usually built: balances in the accounts, a row for each transfer, and one for each of its sides.
-- There are no foreign keys, which favours PostgreSQL.
SET client_min_messages = warning;
DROP TABLE IF EXISTS accounts, transfers, entries;
CREATE TABLE accounts (id bigint PRIMARY KEY, debits bigint NOT NULL DEFAULT 0, credits bigint NOT NULL DEFAULT 0) WITH (fillfactor = 50);
CREATE TABLE transfers (id bigserial PRIMARY KEY, debit bigint NOT NULL, credit bigint NOT NULL, amount bigint NOT NULL,
                        at timestamptz NOT NULL DEFAULT now());
CREATE TABLE entries (account bigint, transfer bigint, amount bigint NOT NULL, PRIMARY KEY (account, transfer));
INSERT INTO accounts SELECT generate_series(0, 9999);
ANALYZE accounts;

-- A batch in one round trip. Accounts are changed once each and in order, so batches do not deadlock.
CREATE OR REPLACE FUNCTION pay(batch integer) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    side record;
BEGIN
    FOR side IN
        WITH made AS (
            INSERT INTO transfers (debit, credit, amount)
            SELECT payer, (payer + 1 + floor(random() * 9999)::bigint) % 10000, 1
            FROM (SELECT floor(random() * 10000)::bigint AS payer FROM generate_series(1, batch)) AS drawn
            RETURNING *
        ), sides AS (
            INSERT INTO entries SELECT debit, id, -amount FROM made UNION ALL SELECT credit, id, amount FROM made RETURNING *
        )
        SELECT account, sum(greatest(-amount, 0)) AS debited, sum(greatest(amount, 0)) AS credited FROM sides GROUP BY 1 ORDER BY 1
    LOOP
        UPDATE accounts SET debits = debits + side.debited, credits = credits + side.credited WHERE id = side.account;
    END LOOP;
END $$;
CHECKPOINT;
