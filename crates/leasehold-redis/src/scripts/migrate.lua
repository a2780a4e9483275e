-- Moves a lease or a fence mark out of layout 1, unless it has changed since it was read.
--
-- KEYS: its key in layout 1, and in layout 2. Of a lease also its claim in layout 1, and its attachment.
-- ARGV: the values that the first two keys must have; the new entry, or nothing to keep the present one; perhaps a note.
-- Returns 1, or 0 if it must be read again.

if (call('GET', KEYS[1]) or '') ~= ARGV[1] then return 0 end
if ARGV[3] ~= '' then
  if (call('GET', KEYS[2]) or '') ~= ARGV[2] then return 0 end
  call('SET', KEYS[2], ARGV[3])
  if ARGV[4] then call('SET', KEYS[4], ARGV[4]) elseif KEYS[4] then call('DEL', KEYS[4]) end
end
if KEYS[3] then call('SET', KEYS[1], TOMBSTONE) end
call('DEL', KEYS[3] or KEYS[1])
return 1
