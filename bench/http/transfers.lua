-- Makes wrk send transfers with rising ids among the accounts 1 to 1000.
-- The arguments are the number of the run, the transfers in a request (at most 1000), and the ledgers.

local bodies, sent, first = {}, 0, 0

function init(args)
    local run, batch, ledgers = tonumber(args[1]), tonumber(args[2]), tonumber(args[3])
    first = run * 1e9
    -- Each body is cut at the places at which the number of the request begins an id.
    for variant = 1, 97 do
        local pieces = { '[{"id":"' }
        for at = 1, batch do
            local debit = math.random(1000)
            local credit = (debit - 1 + ledgers * math.random(1000 / ledgers - 1)) % 1000 + 1
            pieces[at + 1] = string.format(
                '%03d","debit_account_id":%d,"credit_account_id":%d,"amount":%d,"ledger":%d,"code":1}%s',
                at - 1, debit, credit, math.random(100000), 1 + debit % ledgers,
                at < batch and ',{"id":"' or "]")
        end
        bodies[variant] = pieces
    end
end

function request()
    sent = sent + 1
    local body = table.concat(bodies[sent % #bodies + 1], string.format("%.0f", first + sent))
    return wrk.format("POST", nil, { ["Content-Type"] = "application/json" }, body)
end
