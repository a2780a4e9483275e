-- Runs calls of the other scripts, each independently. Those stand above as the functions in `scripts`.
--
-- KEYS: the keys of all calls. ARGV: five bytes for each call, which are the number of its script, and in two bytes each that of
-- its keys and of its arguments; then the arguments of all calls.
-- Returns the answer or the error of each call. If the server's memory is full, the later calls are neither run nor answered.

local plan, answers, key, argument = ARGV[1], {}, 1, 2
for i = 1, #plan / 5 do
  local script, keys_high, keys_low, arguments_high, arguments_low = string.byte(plan, 5 * i - 4, 5 * i)
  local keys, arguments = 256 * keys_high + keys_low, 256 * arguments_high + arguments_low
  -- Fields are ordered by the time of their creation.
  if script == FIELD then time = call('TIME') end
  local is_done, answer = protect(scripts[script],
    {unpack(KEYS, key, key + keys - 1)}, {unpack(ARGV, argument, argument + arguments - 1)})
  answers[i] = (is_done or type(answer) == 'table') and answer or {err = tostring(answer)}
  -- After a write, the server would let the later calls exceed its limit.
  if was_full then break end
  key, argument = key + keys, argument + arguments
end
return answers
