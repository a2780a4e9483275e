-- One step of a scan that removes marks. It runs on the server of the floors, which in a Cluster also has the marks.
--
-- KEYS: the floors, as lines `TOKEN PREFIX`. ARGV: the cursor, the pattern, the prefix, the lowest and the highest token,
-- and the prefix of the records of requests.
-- Returns {the next cursor, how many marks were removed}.

local step = redis.call('SCAN', ARGV[1], 'MATCH', ARGV[2], 'COUNT', 1000)
local old, reached = {}, 0
for _, key in ipairs(step[2]) do
  local mark = redis.pcall('GET', key)
  local token = type(mark) == 'string' and string.find(mark, '^[1-9]%d*$') and tonumber(mark)
  if token and token >= tonumber(ARGV[4]) and token <= tonumber(ARGV[5]) then
    old[#old + 1], reached = key, math.max(reached, token)
  end
end
if #old == 0 then return {step[1], 0} end

local floors = {}
for line in string.gmatch(redis.call('GET', KEYS[1]) or '', '[^\n]+') do
  local token, prefix = string.match(line, '^(%d+) (.+)$')
  if prefix == ARGV[3] then reached = math.max(reached, tonumber(token)) else floors[#floors + 1] = line end
end
floors[#floors + 1] = string.format('%d ', reached) .. ARGV[3]
-- The floor comes first, because a script that fails is not rolled back.
redis.call('SET', KEYS[1], table.concat(floors, '\n'))
local removed = 0
for _, key in ipairs(old) do
  -- A user who opens no resources needs no right to this key.
  redis.pcall('DEL', ARGV[6] .. string.sub(key, #KEYS[1] + 1))
  removed = removed + redis.call('DEL', key)
end
return {step[1], removed}
