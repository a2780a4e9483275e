-- Included before each of the other scripts: the format of an entry, and whether it has expired.
--
-- An entry is a line `VERSION UNTIL BEFORE SESSION`, and then its value. The words have 16, 13, 16 and 16 characters:
-- its version; when it expires, in ms of the server's time; its previous version, or, for a field, when it was created;
-- and the session that it ends with. A missing word is written as dashes.

local call, pcall, sub, find, format = redis.call, redis.pcall, string.sub, string.find, string.format
local time = call('TIME')
local now = time[1] * 1000 + time[2] / 1000

local function is_expired(entry)
  return (tonumber(sub(entry, 18, 30)) or 0) <= now
end
