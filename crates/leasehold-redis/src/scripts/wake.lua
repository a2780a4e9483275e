-- Removes candidates. If one of them stood in the head of the roster, wakes the nodes that are there now.
--
-- KEYS: the hash of a roster.
-- ARGV: a number of nodes; what precedes and what follows the address in the channel of a wake-up; the fields.
-- Returns the time in ms.

local key, nodes, foremost = KEYS[1], tonumber(ARGV[1]), nil
for i = 4, #ARGV do
  local entry = call('HGET', key, ARGV[i])
  local place = entry and not is_expired(entry) and place_of(entry)
  if place and (not foremost or place < foremost) then foremost = place end
  call('HDEL', key, ARGV[i])
end
if not foremost or nodes == 0 then return now end

local line = line_up(call('HGETALL', key), nodes)
if line[nodes + 1] and line[nodes + 1] < foremost then return now end
for i = 1, math.min(nodes, #line) do
  pcall('PUBLISH', ARGV[2] .. sub(line[i], 25, 32) .. ARGV[3], sub(line[i], 33) .. ' ' .. ARGV[1] .. '\n')
end
return now
