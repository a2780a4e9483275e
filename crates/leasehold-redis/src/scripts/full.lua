-- Included before the scripts that must write although the server's memory is full.

-- Whether the server refused a write because its memory is full. It does so only until a script has written something.
-- So a write that must succeed first deletes the key, and then creates it again.
local was_full = false
local function is_full(done)
  local full = type(done) == 'table' and done.err and find(done.err, 'OOM command not allowed', 1, true)
  was_full = was_full or full
  return full
end
