-- KEYS: the hash of a roster. ARGV: a number of nodes.
-- Returns {the time in ms, {field, entry, …} of the head}, and if there is more, its first rank and its number of entries.

local fields, nodes = call('HGETALL', KEYS[1]), tonumber(ARGV[1])
local line, near, omitted = line_up(fields, nodes)
local cut = line[nodes + 1]
if not cut then return {now, fields} end

local head = {}
for _, i in ipairs(near) do
  local place = place_of(fields[i])
  if place and place >= cut then
    omitted = omitted + 1
  else
    head[#head + 1] = fields[i - 1]
    head[#head + 1] = fields[i]
  end
end
return {now, head, sub(cut, 1, 8), omitted}
