-- KEYS: hashes of entries. Returns {the time in ms, and for each hash {field, entry, …}}.

local answers = {now}
for i, key in ipairs(KEYS) do answers[i + 1] = call('HGETALL', key) end
return answers
