-- Included before the scripts for the head of a roster, which `driver::head` of the core defines.
--
-- The *place* of a labelled entry is a text that sorts as the waiters do: its rank, its time of creation, and its node.
-- A node is an address and a queue.

local function place_of(entry)
  if sub(entry, 66, 74) ~= '{"wake":"' or #entry < 98 or is_expired(entry) then return nil end
  return sub(entry, 75, 82) .. sub(entry, 32, 47) .. sub(entry, 83, 98)
end

-- Takes the fields of a hash. Returns the first place of each node in order, and the place of each entry by its index.
local function line_up(fields)
  local first, places = {}, {}
  for i = 2, #fields, 2 do
    local place = place_of(fields[i])
    if place then
      local node = sub(place, 25)
      places[i] = place
      if not first[node] or place < first[node] then first[node] = place end
    end
  end
  local line = {}
  for _, place in pairs(first) do line[#line + 1] = place end
  table.sort(line)
  return line, places
end

