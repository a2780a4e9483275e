-- KEYS: hashes of entries. Returns {the time in ms, and for each hash {field, entry, …}}, or only the time if there are none.

-- Most leases of a large store have no candidates. The user may lack the right to ask for all at once.
if #KEYS > 1 and pcall('EXISTS', unpack(KEYS)) == 0 then return now end

local answers = {now}
for i, key in ipairs(KEYS) do answers[i + 1] = call('HGETALL', key) end
return answers
