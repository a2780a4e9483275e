-- Included before the scripts for the head of a roster, which `driver::head` of the core defines.
--
-- The *place* of a labelled entry is a text that sorts as the waiters do: its rank, its time of creation, and its node.
-- A node is an address and a queue.

local LABEL = '{"wake":"'

local function place_of(entry)
  if sub(entry, 66, 74) ~= LABEL or #entry < 98 then return nil end
  return sub(entry, 75, 82) .. sub(entry, 32, 47) .. sub(entry, 83, 98)
end

-- Returns the first place of each node in order, but no more than `length` of them.
local function first_places(places, length)
  table.sort(places)
  local line, seen = {}, {}
  for _, place in ipairs(places) do
    local node = sub(place, 25)
    if not seen[node] then line[#line + 1] = place end
    if #line == length then break end
    seen[node] = true
  end
  return line
end

-- Takes the fields of a hash. Returns the first places of up to `nodes` + 1 nodes, the indexes of the live entries that
-- may be in the head, and the number of the other live entries.
--
-- Most entries of a long roster have the rank of the cut so far, and are younger. Those are only counted, because
-- building and sorting their places would take most of the time.
local function line_up(fields, nodes)
  local line, near, far = {}, {}, 0
  local cut_label, cut_since
  for i = 2, #fields, 2 do
    local entry = fields[i]
    if is_expired(entry) then
      -- It is neither listed nor counted.
    elseif sub(entry, 66, 82) == cut_label and sub(entry, 32, 47) > cut_since then
      far = far + 1
    else
      near[#near + 1] = i
      line[#line + 1] = place_of(entry)
      if #line > 2 * nodes then
        line = first_places(line, nodes + 1)
        local cut = line[nodes + 1]
        if cut then cut_label, cut_since = LABEL .. sub(cut, 1, 8), sub(cut, 9, 24) end
      end
    end
  end
  return first_places(line, nodes + 1), near, far
end

