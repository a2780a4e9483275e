-- Included before the scripts that must know whether an entry has ended with its session.

local NONE = '----------------'

-- Whether an entry ends with a session that has no subscriber: true, false, or an error if this is unknown.
local function is_orphaned(entry)
  local session = sub(entry, 49, 64)
  if session == NONE then return false end
  local seen = pcall('PUBSUB', 'NUMSUB', string.match(KEYS[1], '^[^{]*') .. 'session:' .. session)
  return seen.err and seen or seen[2] == 0
end

-- An entry in the format of an answer: its text, inside a list if its session is not seen.
local function shown(entry)
  if type(entry) ~= 'string' or is_expired(entry) then return entry end
  local orphaned = is_orphaned(entry)
  if type(orphaned) == 'table' then return orphaned end
  return orphaned and {entry} or entry
end
